//! Formats the reasons for which a rollout stops.

use std::fmt;

use super::{FindingSubject, RequestRatio, RolloutReason};
use crate::plural;

impl fmt::Display for FindingSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AllEndpoints => f.write_str("all endpoints"),
            Self::Endpoint { path, .. } if path.starts_with('(') => write!(f, "requests {path}"),
            Self::Endpoint { method, path } => write!(f, "endpoint {method} {path}"),
            Self::AllBackends => f.write_str("all backends"),
            Self::Backend(pattern) => write!(f, "backend {pattern}"),
        }
    }
}

impl fmt::Display for RequestRatio {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tenths = (u128::from(self.count) * 2_000 / u128::from(self.total.max(1))).div_ceil(2);
        match (tenths, self.count) {
            (0, 1..) => f.write_str("< 0.1 %"),
            (0 | 100.., _) => write!(f, "{} %", tenths / 10),
            _ => write!(f, "{}.{} %", tenths / 10, tenths % 10),
        }
    }
}

impl fmt::Display for RolloutReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shares = |subject, new: &RequestRatio, verb: &str, old: &RequestRatio| {
            let RequestRatio { count, total } = new;
            write!(
                f,
                "{subject}: {new} {verb} with the change ({count} of {total}), "
            )?;
            if old.total == 0 {
                f.write_str("and there are no requests to compare with")
            } else {
                write!(f, "{old} without it")
            }
        };
        match self {
            Self::Errors { subject, new, old } => shares(subject, new, "fail", old),
            Self::ClientErrors { subject, new, old } => shares(subject, new, "get 4xx", old),
            Self::Abandoned { subject, new, old } => {
                shares(subject, new, "get 4xx", old)?;
                f.write_str("; most are 499, so their clients gave up waiting")
            }
            Self::Incomplete { subject, new, old } => {
                shares(subject, new, "fail or are incomplete", old)
            }
            Self::Redirects { subject, new, old } => shares(subject, new, "are redirected", old),
            Self::RejectionsGone { subject, new, old } => {
                shares(subject, new, "get 401, 403 or 429", old)?;
                f.write_str("; was a validator or a rate limit lost?")
            }
            Self::Content {
                subject,
                description,
                new,
                old,
            } => shares(
                subject,
                new,
                &format!("of the responses are {description}"),
                old,
            ),
            Self::MissingRequests {
                subject,
                received,
                expected,
            } => write!(
                f,
                "{subject}: the switched nodes finished {received} requests in place of about {expected}; do they hang, or do browsers refuse to send them?"
            ),
            Self::Incident { id } => write!(f, "incident {id} blames the version"),
            Self::DeadHost {
                subject,
                host,
                calls,
            } => write!(
                f,
                "{subject}: the added host {host} failed {} of {} calls, while other hosts work; is it mistyped?",
                calls.count, calls.total
            ),
            Self::NotPrepared { node, text } => write!(f, "{} cannot take it: {text}", node.name),
            Self::Refused { node, text } => write!(f, "{} refused it: {text}", node.name),
            Self::Late { node, deadline_s } => {
                write!(f, "{} missed its deadline of {deadline_s} s", node.name)
            }
            Self::Lost { node } => write!(f, "{} became unreachable after its switch", node.name),
            Self::Slow {
                subject,
                new_p99_ms,
                old_p99_ms,
            } => write!(
                f,
                "{subject}: p99 is {new_p99_ms} ms with the change, {old_p99_ms} ms without it"
            ),
            Self::Restarts { node, restarts } => {
                let times = plural(restarts, "time");
                write!(f, "the gateway on {} crashed {times}", node.name)
            }
            Self::Memory {
                node,
                from_mib,
                to_mib,
                old_mib,
            } => write!(
                f,
                "memory on {} grew from {from_mib} to {to_mib} MiB; without the change a node uses {old_mib} MiB",
                node.name
            ),
            Self::RemovedInUse { subject, requests } => write!(
                f,
                "{subject} is removed, but the old nodes served {requests} requests for it"
            ),
            Self::Overload {
                subject,
                calls_percent,
                slower_than_ms,
                now,
                before,
            } => {
                let factor = *calls_percent as f64 / 100.0;
                let effect =
                    slower_than_ms.map_or("fail".into(), |ms| format!("take over {ms} ms"));
                write!(
                    f,
                    "{subject} seems overloaded: the change calls it {factor:.1} times as often, and {now} of the old nodes' calls {effect} since the switch, {before} before"
                )
            }
            Self::NoTraffic { node, others } => write!(
                f,
                "{} got no requests while the old nodes got {others}, as if it had dropped out of the balancer",
                node.name
            ),
            Self::NoStatistics => f.write_str(
                "the switched nodes send no statistics to judge by; check their logs and clocks",
            ),
            Self::Backend { new, old } if old.fraction() * 2.0 < new.fraction() => write!(
                f,
                "{new} of requests fail, {old} did before, and the change does not explain that, so a backend may be to blame"
            ),
            Self::Backend { new, old } => write!(
                f,
                "{new} of requests fail with the change and {old} without it, so a backend is to blame"
            ),
            Self::SlowPercentile {
                subject,
                percentile,
                new_ms,
                old_ms,
            } => write!(
                f,
                "{subject}: p{percentile} is {new_ms} ms with the change, {old_ms} ms without it"
            ),
            Self::CheckFailed { name, text } => write!(f, "check {name} failed: {text}"),
            Self::CheckUnreachable { name, text } => {
                write!(f, "check {name} gives no result: {text}")
            }
            Self::Paused { by } => write!(f, "{by} paused it"),
            Self::Aborted { by } => write!(f, "{by} aborted it"),
        }
    }
}
