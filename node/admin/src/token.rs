//! The token that authenticates callers of the admin socket. It is stored in the data directory and regenerated at each
//! start.
//!
//! Socket permissions are not enough: they admit every process of the server's user, which includes Lambda functions on
//! machines that forbid namespaces. Functions cannot read the token file.

use crate::{SocketError, admission::hash};
use http::HeaderMap;
use stator_environment::Random;
use stator_storage::replace_file;
use std::{fs, io, path::Path};
use tonic::{
    Request, Status,
    metadata::{Ascii, MetadataValue},
    service::Interceptor,
};

/// Name of the token file in the data directory.
const FILE: &str = "admin.token";
const HEADER: &str = "authorization";

/// The admin token. The client adds it to every call, and the node checks it.
#[derive(Clone)]
pub struct Token(MetadataValue<Ascii>);

impl Token {
    /// Generates a new token and writes it to the token file next to `socket`.
    pub fn generate(socket: &Path, random: &dyn Random) -> Result<Token, SocketError> {
        let mut bytes = [0; 32];
        random.fill(&mut bytes);
        let path = socket.with_file_name(FILE);
        replace_file(&path, hex::encode(bytes).as_bytes())
            .map_err(SocketError::io(format!("cannot write {}", path.display())))?;
        Token::read(socket)
    }

    /// Reads the token of the node that listens on `socket`.
    pub fn read(socket: &Path) -> Result<Token, SocketError> {
        let path = socket.with_file_name(FILE);
        let read = fs::read_to_string(&path).and_then(|text| text.parse().map_err(io::Error::other));
        read.map(Token).map_err(SocketError::io(format!("cannot read {}", path.display())))
    }

    /// Fails unless `headers` carry this token.
    pub fn check(&self, headers: &HeaderMap) -> Result<(), Status> {
        // Compare hashes, so that the timing of the comparison reveals nothing about the token.
        let presented = headers.get(HEADER).and_then(|presented| presented.to_str().ok());
        if presented.map(hash) == self.0.to_str().ok().map(hash) {
            return Ok(());
        }
        Err(Status::unauthenticated(format!("admin calls require the token from {FILE} in the data directory")))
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
    fn only_the_most_recently_generated_admin_token_is_accepted() {
        let data = tempfile::tempdir().expect("create a temporary directory");
        let random = Environment::system().random;
        let socket = data.path().join("socket");
        let old = Token::generate(&socket, &*random).expect("written");
        let token = Token::generate(&socket, &*random).expect("written");
        let call = |mut presented: Token| {
            token.check(presented.call(Request::new(())).expect("the interceptor never fails").metadata().as_ref())
        };
        assert!(call(Token::read(&socket).expect("readable")).is_ok());
        for refused in [call(old), token.check(&HeaderMap::new())] {
            assert_eq!(refused.expect_err("refused").code(), tonic::Code::Unauthenticated);
        }
    }
}
