//! Wraps the messages of a relayed session.

use prost::Message;
use tonic::Status;

use crate::node::Frame;

impl Frame {
    pub fn wrap(message: &impl Message) -> Self {
        Self {
            message: message.encode_to_vec().into(),
        }
    }

    /// # Errors
    /// The frame holds no message of this type.
    pub fn unwrap_message<M: Message + Default>(self) -> Result<M, Status> {
        M::decode(self.message).map_err(|error| Status::invalid_argument(error.to_string()))
    }
}
