//! What a caller shows beside opening the socket: a token from a file in the data directory, new at each start.
//!
//! The socket lets in every process of the server's user, and where a machine forbids namespaces functions are that. The file is out of
//! their sight.

use crate::{admission::hash, error::ServerError, identity::replace};
use http::HeaderMap;
use stator_environment::Random;
use std::{fs, io, path::Path};
use tonic::{
    Request, Status,
    metadata::{Ascii, MetadataValue},
    service::Interceptor,
};

/// The file's name in the data directory.
const FILE: &str = "admin.token";
const HEADER: &str = "authorization";

/// Added to every call by the caller, and looked for by the node.
#[derive(Clone)]
pub struct Token(MetadataValue<Ascii>);

impl Token {
    /// A new one for the node that is to listen to this socket.
    pub fn make(socket: &Path, random: &dyn Random) -> Result<Token, ServerError> {
        let mut bytes = [0; 32];
        random.fill(&mut bytes);
        let path = socket.with_file_name(FILE);
        replace(&path, hex::encode(bytes).as_bytes()).map_err(ServerError::io(format!("write {}", path.display())))?;
        Token::read(socket)
    }

    /// That of the node that listens to this socket.
    pub fn read(socket: &Path) -> Result<Token, ServerError> {
        let path = socket.with_file_name(FILE);
        let read = fs::read_to_string(&path).and_then(|text| text.parse().map_err(io::Error::other));
        read.map(Token).map_err(ServerError::io(format!("read {}", path.display())))
    }

    /// Lets a call pass that bears it.
    pub fn check(&self, headers: &HeaderMap) -> Result<(), Status> {
        // As hashes: how long it takes to compare them tells nothing.
        let shown = headers.get(HEADER).and_then(|shown| shown.to_str().ok());
        if shown.map(hash) == self.0.to_str().ok().map(hash) {
            return Ok(());
        }
        Err(Status::unauthenticated(format!("administration asks for the token in {FILE} in the data directory")))
    }
}

impl Interceptor for Token {
    fn call(&mut self, mut call: Request<()>) -> Result<Request<()>, Status> {
        call.metadata_mut().insert(HEADER, self.0.clone());
        Ok(call)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_environment::Environment;

    #[test]
    fn only_who_reads_the_newest_file_is_let_in() {
        let data = tempfile::tempdir().expect("a directory");
        let random = Environment::system().random;
        let socket = data.path().join("socket");
        let old = Token::make(&socket, &*random).expect("written");
        let token = Token::make(&socket, &*random).expect("written");
        let call =
            |mut shown: Token| token.check(shown.call(Request::new(())).expect("it only adds").metadata().as_ref());
        assert!(call(Token::read(&socket).expect("readable")).is_ok());
        for refused in [call(old), token.check(&HeaderMap::new())] {
            assert_eq!(refused.expect_err("refused").code(), tonic::Code::Unauthenticated);
        }
    }
}
