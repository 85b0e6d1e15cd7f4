//! Confirms a removal. The manager refuses it at first, and names its consequences.

use http::Method;
use krakend_api::CONFIRM_REMOVAL_HEADER;
use krakend_log::print_stderr;

use crate::{
    client::{ApiClient, ApiRequest},
    output::ExitCodeError,
    prompt,
    response_error::ApiResponseError,
    rollout::is_interactive_caller,
};

#[derive(Clone, Copy, Default, clap::Args)]
pub struct RemovalConfirmation {
    /// Accept what is lost, instead of being prompted
    #[arg(short, long)]
    yes: bool,
}

impl RemovalConfirmation {
    pub async fn delete(self, client: &ApiClient, path: &str) -> anyhow::Result<()> {
        let request = || ApiRequest {
            method: Method::DELETE,
            path: path.into(),
            ..ApiRequest::default()
        };
        self.send(client, request).await.map(drop)
    }

    /// Sends a request that may remove something. It is sent unconfirmed even with `--yes`, so that
    /// a job's log names what was lost.
    pub async fn send(
        self,
        client: &ApiClient,
        request: impl Fn() -> ApiRequest,
    ) -> anyhow::Result<Vec<u8>> {
        let mut error = match client.request(request()).await {
            Ok(body) => return Ok(body),
            Err(error) => error,
        };
        let response = error.downcast_mut::<ApiResponseError>();
        let Some(refusal) = response.filter(|response| response.kind() == "unconfirmed-removal")
        else {
            return Err(error);
        };
        let lines = refusal.problem.consequences.iter();
        let lines = String::from_iter(
            lines.map(|line| format!("\n  {}", line.replace(char::is_control, " "))),
        );
        if !self.yes && !is_interactive_caller() {
            refusal.problem.detail =
                format!("nothing was changed; add --yes to accept that{lines}");
            return Err(error);
        }
        print_stderr!("with this command,{lines}");
        if !self.yes && !prompt::confirm("Go ahead?")? {
            return Err(ExitCodeError::with_code(1, "nothing was changed"));
        }
        let mut confirmed = request();
        confirmed
            .headers
            .push((CONFIRM_REMOVAL_HEADER, "true".into()));
        client.request(confirmed).await
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::test_support::recording_manager;

    #[tokio::test]
    async fn only_the_request_after_the_refusal_is_confirmed() {
        let problem = json!({
            "type": "urn:x:unconfirmed-removal", "title": "", "status": 409, "detail": "", "consequences": ["a"],
        });
        let responses = vec![
            ("409 Conflict", problem.to_string()),
            ("200 OK", String::new()),
        ];
        let (client, requests) = recording_manager(responses, str::to_owned).await;
        let confirmation = RemovalConfirmation { yes: true };
        confirmation.delete(&client, "/a").await.expect("removed");
        let confirmed = requests
            .try_iter()
            .map(|request| request.contains(CONFIRM_REMOVAL_HEADER));
        assert_eq!(Vec::from_iter(confirmed), [false, true]);
    }
}
