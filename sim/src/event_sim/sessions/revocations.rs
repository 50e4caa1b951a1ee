//! Sessions that create and revoke a user, and the oracle `revoked`: an acknowledged change of users is never lost, and
//! applies to every later request for a strong database, at any node.

use data::{command::op::Answer, store::strong::StrongDb};
use node::Node;

use super::step::{Next, View};
use crate::{
    case::Task,
    dialect::is_refusal,
    oracle::{Failure, Kind},
};

pub(in crate::event_sim) const SESSION_USER_PREFIX: &str = "session";
const DB: u8 = 10;
/// The key that only revoked users try to use.
const FORBIDDEN: &str = "forbidden";

#[derive(Debug, Default)]
pub(in crate::event_sim) struct Revocations {
    /// For each user, whether it exists and may use keys. `None` if its last change may or may not take effect.
    has_keys: Vec<Option<bool>>,
}

/// The state of one session.
pub(super) struct Revocation {
    user: usize,
    step: Step,
}

/// The command whose reply a session waits for.
#[derive(Clone, Copy)]
enum Step {
    Create,
    Wait,
    Revoke,
    LogIn,
    Use,
}

impl Revocations {
    pub(super) fn begin(&mut self) -> (Revocation, Vec<String>) {
        let user = self.has_keys.len();
        self.has_keys.push(None);
        let create = format!("ACL SETUSER {SESSION_USER_PREFIX}{user} on nopass ~* +@all");
        (Revocation { user, step: Step::Create }, vec![create])
    }

    pub(super) fn on_answers(
        &mut self,
        session: &mut Revocation,
        task: &Task,
        answers: &[Answer<'_>],
        view: &View,
    ) -> Result<Next, Failure> {
        let &Task::Revoke { deletes, wait_ms, used_at, writes } = task else {
            return Ok(Next::Close);
        };
        if view.has_lost {
            return Ok(Next::Close);
        }
        let (name, has_keys) =
            (format!("{SESSION_USER_PREFIX}{}", session.user), &mut self.has_keys[session.user]);
        let (step, command) = match (session.step, answers) {
            (Step::Create, [Answer::Ok]) => {
                *has_keys = Some(true);
                (Step::Wait, format!("DEBUG SLEEP {}", wait_ms as f64 / 1000.0))
            }
            (Step::Wait, _) => {
                *has_keys = None;
                let command = if deletes {
                    format!("ACL DELUSER {name}")
                } else {
                    format!("ACL SETUSER {name} resetkeys")
                };
                (Step::Revoke, command)
            }
            (Step::Revoke, [Answer::Integer(0)]) => return Err(wrong(&format!("{name} was lost"))),
            (Step::Revoke, [Answer::Integer(1) | Answer::Ok]) => {
                (*has_keys, session.step) = (Some(false), Step::LogIn);
                let log_in = vec![format!("AUTH {name} any"), format!("SELECT {DB}")];
                let listens = view.nodes.get(used_at).is_some_and(|node| node.listens);
                return Ok(if listens { Next::SendTo(used_at, log_in) } else { Next::Close });
            }
            (Step::Revoke, [Answer::Error(error)]) if is_refusal(error) => {
                *has_keys = Some(true);
                return Ok(Next::Close);
            }
            (Step::LogIn, [Answer::Ok, Answer::Ok]) if writes => {
                (Step::Use, format!("SET {FORBIDDEN} {name}"))
            }
            (Step::LogIn, [Answer::Ok, Answer::Ok]) => (Step::Use, format!("GET {FORBIDDEN}")),
            (Step::Use, [answer]) if !matches!(answer, Answer::Error(_)) => {
                return Err(wrong(&format!("n{used_at} has served {name} after it was revoked")));
            }
            _ => return Ok(Next::Close),
        };
        session.step = step;
        Ok(Next::Send(vec![command]))
    }

    /// Checks the leader of a cluster that has settled.
    pub(in crate::event_sim) fn check_end(&self, node: &Node) -> Result<(), Failure> {
        let db = StrongDb::new(DB).expect("one of 16");
        if node.tables().keys.get(db, FORBIDDEN.as_bytes()).is_some() {
            return Err(wrong("a revoked user has written"));
        }
        let lines = node.users();
        for (user, expected) in self.has_keys.iter().enumerate() {
            let allowed = format!("user {SESSION_USER_PREFIX}{user} on nopass ~* ");
            let has_keys = lines.iter().any(|line| line.starts_with(allowed.as_bytes()));
            if *expected == Some(!has_keys) {
                return Err(wrong(&format!(
                    "{SESSION_USER_PREFIX}{user} is not as the last reply has promised"
                )));
            }
        }
        Ok(())
    }
}

fn wrong(detail: &str) -> Failure {
    Failure::new(Kind::Safety, "revoked", detail)
}
