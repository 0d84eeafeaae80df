//! Implements InvokeWithResponseStream: passes a function's response to the client while the function writes it.

use crate::{
    functions::{Functions, LambdaResponse, RequestContext},
    invoke::{CompletedCall, WaitingClient},
};
use bytes::Bytes;
use stator_functions::Outcome;
use stator_gateway::{Disconnected, ReplySender};
use stator_lambda_model::api::{
    LambdaError, event_stream,
    operation::{InvocationType, Invoke},
};
use tokio::sync::{mpsc, oneshot};

/// The body of an InvokeWithResponseStream response that has yet to be sent.
pub struct ResponseStream {
    /// The output that was awaited before the response's status was chosen.
    first: Output,
    call: RunningCall,
    with_log: bool,
}

pub(crate) struct RunningCall {
    pub chunks: mpsc::Receiver<Bytes>,
    pub result: oneshot::Receiver<Result<CompletedCall, LambdaError>>,
    /// The call's result, kept until the remaining chunks have been returned.
    pub end: Option<Result<CompletedCall, LambdaError>>,
}

pub(crate) enum Output {
    Chunk(Bytes),
    End(Result<CompletedCall, LambdaError>),
}

impl Functions {
    /// Handles an InvokeWithResponseStream request. Returns once the function has written its first bytes or has ended,
    /// so that an invocation that cannot start fails with an HTTP error.
    pub(crate) async fn invoke_streamed(
        &self,
        input: Invoke,
        payload: &[u8],
        context: RequestContext<'_>,
    ) -> Result<LambdaResponse, LambdaError> {
        input.function.check(&self.owner()?)?;
        let function = self.resolve(&input.function, self.deadline(self.settings.control_timeout)).await?;
        if input.invocation_type == InvocationType::DryRun {
            return Ok(LambdaResponse::empty(204));
        }
        let event = self.event_of(payload, input.client_context, context);
        let (sender, chunks) = mpsc::channel(1);
        let client = WaitingClient::new(context.disconnected, Some(sender.into()));
        let version = client.version.clone();
        let result = self.spawn_call(function, input.function.qualifier, event, Some(client));
        let mut call = RunningCall { chunks, result, end: None };
        let first = match call.next().await {
            Output::End(Err(error)) => return Err(error),
            output => output,
        };
        let headers = vec![
            ("content-type", event_stream::CONTENT_TYPE.to_owned()),
            ("x-amz-executed-version", version.get().cloned().unwrap_or_default()),
        ];
        let stream = Some(Box::new(ResponseStream { first, call, with_log: input.with_log }));
        Ok(LambdaResponse { status: 200, headers, body: Bytes::new(), stream })
    }
}

impl RunningCall {
    /// Returns the function's next output. Must not be called again after [`Output::End`].
    pub async fn next(&mut self) -> Output {
        if self.end.is_none() {
            tokio::select! {
                biased;
                end = &mut self.result => self.end = Some(end.unwrap_or_else(|_| Err(LambdaError::internal()))),
                Some(chunk) = self.chunks.recv() => return Output::Chunk(chunk),
            }
            // Close the channel, because a runtime may report an error and still keep its streaming request open.
            self.chunks.close();
        }
        match self.chunks.recv().await {
            Some(chunk) => Output::Chunk(chunk),
            None => Output::End(self.end.take().unwrap_or_else(|| Err(LambdaError::internal()))),
        }
    }
}

impl ResponseStream {
    /// Sends a `PayloadChunk` event for each piece of the function's response, and then `InvokeComplete`.
    pub(crate) async fn send(self, reply: &ReplySender) -> Result<(), Disconnected> {
        let ResponseStream { first: mut output, mut call, with_log } = self;
        let end = loop {
            match output {
                Output::Chunk(chunk) => send_chunk(reply, chunk).await?,
                Output::End(end) => break end,
            }
            output = call.next().await;
        };
        let (error, log_tail) = match end {
            Ok(CompletedCall { result, .. }) => match result.outcome {
                Outcome::Succeeded { payload } => {
                    // The payload is the whole response of a function that does not stream, and is empty otherwise.
                    send_chunk(reply, payload).await?;
                    (None, Some(result.log_tail))
                }
                Outcome::Failed { payload, .. } => (Some(payload), Some(result.log_tail)),
            },
            Err(error) => {
                let object = serde_json::json!({"errorType": "ServiceException", "errorMessage": error.to_string()});
                (Some(Bytes::from(object.to_string())), None)
            }
        };
        reply.send(event_stream::invoke_complete(error.as_deref(), log_tail.as_deref().filter(|_| with_log))).await
    }
}

async fn send_chunk(reply: &ReplySender, chunk: Bytes) -> Result<(), Disconnected> {
    if chunk.is_empty() {
        return Ok(());
    }
    let event = event_stream::payload_chunk(&chunk);
    // Free the chunk before waiting for the client, because only the event counts as reply memory.
    drop(chunk);
    reply.send(event).await
}
