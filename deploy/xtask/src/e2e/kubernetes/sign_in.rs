//! The chart applies an installation, under whose rule a pod exchanges its service account's token.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::release;
use crate::e2e::shell::{retry, sh};
use crate::image::VERSION;

const AUDIENCE: &str = "krakend-cluster-manager";

pub fn service_account() -> Result<()> {
    let keys = sh("kubectl get --raw /openid/v1/jwks")?;
    let rule = json!({
        "provider": "cluster", "claims": {"sub": "system:serviceaccount:first:deployer"},
        "grant": "publish", "fleets": ["shop"],
    });
    let installation = json!({
        "fleets": {"shop": {"policy": {"recommended": true}, "enforcement": {}}},
        "destinations": {"team": {"format": "slack", "url": "${env:HOOK}", "fleets": ["shop"]}},
        "sign_in_providers": {"cluster": {"issuer": "https://kubernetes.default.svc", "audience": AUDIENCE, "keys": keys}},
        "sign_in_rules": {"deployer": rule},
    });
    let values = json!({"installation": installation, "pruneInstallation": true, "existingSecret": {"installation": "hooks"}});
    std::fs::write("installation.json", values.to_string())?;
    sh("kubectl create secret generic hooks --from-literal HOOK=http://127.0.0.1:9/hook
        helm upgrade krakend deploy/helm/krakend-cluster --reuse-values --values installation.json --wait
        kubectl exec krakend-manager-0 -c manager -- cat /var/lib/krakend-cluster-manager/data/https-ca.pem > https-ca.pem
        kubectl create configmap krakend-ca --from-file https-ca.pem")?;
    let admitted = whoami("deployer")?;
    ensure!(
        admitted.contains("publish") && admitted.contains("shop"),
        "{admitted}"
    );
    let refused = whoami("stranger")?;
    ensure!(refused.contains("no sign-in rule"), "{refused}");

    let tokens = release::manager_json("token list")?;
    let mut tokens = tokens["tokens"].as_array().into_iter().flatten();
    ensure!(
        tokens.all(|token| token["warning"].is_null()),
        "a fleet's token is not isolated"
    );
    Ok(())
}

/// Runs `whoami` in a pod with a new service account, and returns its log.
fn whoami(account: &str) -> Result<String> {
    std::fs::write("pod.json", pod(account).to_string())?;
    sh(&format!(
        "kubectl create serviceaccount {account}; kubectl create --filename pod.json"
    ))?;
    retry(60, || {
        sh(&format!(
            "kubectl get pod {account} -o jsonpath='{{.status.phase}}' | grep -E 'Succeeded|Failed'"
        ))
    })?;
    sh(&format!("kubectl logs {account}"))
}

fn pod(account: &str) -> Value {
    let sources = json!([
        {"serviceAccountToken": {"audience": AUDIENCE, "expirationSeconds": 600, "path": "token"}},
        {"configMap": {"name": "krakend-ca"}},
    ]);
    let container = json!({
        "name": "whoami", "image": format!("krakend-cluster-manager:{VERSION}"), "args": ["whoami"],
        "env": [
            {"name": "KRAKEND_CM_SERVER", "value": "https://krakend-manager-0.krakend-manager-peers.first.svc.cluster.local:9897"},
            {"name": "KRAKEND_CM_CA_FILE", "value": "/run/identity/https-ca.pem"},
            {"name": "KRAKEND_CM_ID_TOKEN_FILE", "value": "/run/identity/token"},
        ],
        "volumeMounts": [{"name": "identity", "mountPath": "/run/identity"}],
        "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
    });
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": account},
        "spec": {
            "serviceAccountName": account, "restartPolicy": "Never", "enableServiceLinks": false, "containers": [container],
            "securityContext": {"runAsNonRoot": true, "runAsUser": 1000, "seccompProfile": {"type": "RuntimeDefault"}},
            "volumes": [{"name": "identity", "projected": {"sources": sources}}],
        },
    })
}
