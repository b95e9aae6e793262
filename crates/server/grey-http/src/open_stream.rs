//! Long-lived requests. The number of streams is limited, and all end when their token expires or is revoked. The
//! guard checks a token only once, when the request begins.

use std::sync::Arc;
use std::time::Duration;

use grey_api::{ErrorCode, Problem};
use grey_node::clock::wall_ms;
use grey_node::membership::MembershipView;
use grey_node::spawn::spawn_future;
use grey_server::auth::task_token::TaskClaim;
use grey_server::auth::{Principal, may_use};
use grey_server::concurrency_limit::Permit;
use grey_server::control_client::ControlClient;
use grey_server::node::{LiveState, Node};
use grey_server::problems::gone;
use tokio::sync::watch;

/// The longest time between 2 checks of the token's expiry. The wall clock may be set in the meantime.
const MAX_TOKEN_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The time between 2 checks of the right of an attempt that has an open stream.
const TASK_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The principal that the token of a task stands for at present.
pub(crate) async fn principal_of_task(
    control: &ControlClient,
    membership: &watch::Receiver<Arc<MembershipView>>,
    claim: TaskClaim,
) -> Result<Principal, Problem> {
    let grant = control.read_local(move |replica| claim.grant(replica.state())).await?;
    claim.principal(grant, &membership.borrow())
}

/// Gets the reason when the right of an attempt has ended. The checks stop when the receiver is dropped.
fn watch_task(live: &LiveState, claim: TaskClaim) -> watch::Receiver<Option<Problem>> {
    let (control, membership) = (live.control.clone(), live.membership.clone());
    let (end, ended) = watch::channel(None);
    spawn_future(async move {
        while tokio::time::timeout(TASK_CHECK_INTERVAL, end.closed()).await.is_err() {
            if let Err(problem) = principal_of_task(&control, &membership, claim).await {
                end.send_replace(Some(problem));
                break;
            }
        }
    });
    ended
}

/// An open stream of a principal.
pub(crate) struct Session {
    principal: Principal,
    membership: watch::Receiver<Arc<MembershipView>>,
    task_end: Option<watch::Receiver<Option<Problem>>>,
    /// The Unix user that the principal had at the start. The stream may enter or submit tasks as that user.
    run_as: Option<grey_core::RunAs>,
    _place: Option<Permit>,
}

impl Session {
    /// Opens a session, within the limit of open streams.
    pub(crate) async fn open(node: &Node, principal: Principal) -> Result<Session, Problem> {
        let place = node.admission.open_streams.take(principal.scope()).await?;
        Ok(Session { _place: Some(place), ..Session::of_wait(&node.live, principal) })
    }

    /// The session of a request that waits for the end of a task. It takes no place of a stream.
    pub(crate) fn of_wait(live: &LiveState, principal: Principal) -> Session {
        let task_end = principal.task().map(|claim| watch_task(live, claim));
        let run_as = grey_server::submission::run_as::of(live, &principal);
        Session { principal, run_as, membership: live.membership.clone(), task_end, _place: None }
    }

    /// The remaining validity of the token, or the reason why it is invalid. `None` for a principal without a token.
    fn left(&mut self) -> Result<Option<Duration>, Problem> {
        let Principal::Bearer { token, .. } = &self.principal else { return Ok(None) };
        let membership = self.membership.borrow_and_update();
        if let Some(end) = &self.task_end {
            return end.borrow().clone().map_or(Ok(Some(TASK_CHECK_INTERVAL)), Err);
        }
        let row = membership.tokens.get(token);
        if row.is_some_and(|row| {
            !self.principal.tenants().iter().all(|tenant| may_use(&membership, row, *tenant))
        }) {
            // A client that asks again gets what it may still see.
            return Err(
                Problem::new(ErrorCode::Unavailable, "the token has lost a tenant").retry_after_ms(100)
            );
        }
        let left_ms = row.map(|row| row.expires_wall_ms.saturating_sub(wall_ms()));
        if row.is_some() && self.run_as.is_some() && membership.run_as_of(token) != self.run_as {
            return Err(Problem::new(
                ErrorCode::Forbidden,
                "an operator has unmapped the token from its Unix user",
            ));
        }
        match left_ms {
            Some(left_ms) if left_ms > 0 => Ok(Some(Duration::from_millis(left_ms))),
            Some(_) => Err(refused("the token has expired")),
            None => Err(refused("the token was revoked")),
        }
    }

    /// Fails if the token has expired or was revoked, or if the node is stopping: an open stream would keep its process.
    pub(crate) fn check(&mut self) -> Result<(), Problem> {
        self.membership.has_changed().map_err(|_| gone())?;
        self.left().map(drop)
    }

    /// Resolves with the reason when the stream must end.
    pub(crate) async fn over(mut self) -> Problem {
        self.until_over().await
    }

    /// Like [`Session::over`], for a session that is used again.
    pub(crate) async fn until_over(&mut self) -> Problem {
        loop {
            let left = match self.left() {
                // A principal without a token has no time limit.
                Ok(left) => left.unwrap_or(MAX_TOKEN_CHECK_INTERVAL).min(MAX_TOKEN_CHECK_INTERVAL),
                Err(problem) => return problem,
            };
            if let Ok(Err(_)) = tokio::time::timeout(left, self.membership.changed()).await {
                return gone();
            }
        }
    }
}

fn refused(detail: &str) -> Problem {
    Problem::new(ErrorCode::Unauthorized, detail).hint("send a token that `grey token create` made")
}

#[cfg(test)]
mod tests {
    use grey_api::Role;
    use grey_core::{TenantId, TokenRole, TokenRow};
    use grey_proof::Digest;

    use super::*;

    const TOKEN: Digest = Digest([7; 32]);

    fn membership(expires_wall_ms: Option<u64>) -> Arc<MembershipView> {
        let row = |expires_wall_ms| TokenRow {
            id: TOKEN,
            name: "r".to_owned(),
            role: TokenRole::Viewer,
            tenant: Some(TenantId(2)),
            expires_wall_ms,
            created_wall_ms: 0,
            created_by: String::new(),
        };
        let tokens = expires_wall_ms.into_iter().map(|at| (TOKEN, row(at))).collect();
        let mut membership = MembershipView::default();
        membership.tokens = tokens;
        Arc::new(membership)
    }

    fn session(membership: &watch::Receiver<Arc<MembershipView>>, principal: &Principal) -> Session {
        Session {
            principal: principal.clone(),
            run_as: None,
            membership: membership.clone(),
            task_end: None,
            _place: None,
        }
    }

    #[tokio::test]
    async fn session_ends_when_its_token_expires_or_is_revoked() {
        let bearer = Principal::Bearer {
            extent: grey_server::auth::Extent::default(),
            token: TOKEN,
            name: "r".to_owned(),
            role: Role::Viewer,
            tenant: Some(TenantId(2)),
        };
        let later = wall_ms() + 3_600_000;
        let (views, seen) = watch::channel(membership(Some(later)));
        let mut going_on = session(&seen, &bearer);
        assert!(going_on.check().is_ok());
        let revoked = tokio::spawn(session(&seen, &bearer).over());
        let mut owner = Box::pin(session(&seen, &Principal::Owner).over());
        // A change that keeps the token valid does not end the session.
        views.send_replace(membership(Some(later + 1)));
        tokio::task::yield_now().await;
        assert!(!revoked.is_finished());
        views.send_replace(membership(None));
        let problem = revoked.await.unwrap();
        assert_eq!((problem.status, problem.detail.as_str()), (401, "the token was revoked"));
        assert_eq!(going_on.check().unwrap_err().status, 401);
        views.send_replace(membership(Some(wall_ms() + 100)));
        assert_eq!(session(&seen, &bearer).over().await.detail, "the token has expired");
        assert!(futures_util::FutureExt::now_or_never(&mut owner).is_none());
        // A stopping node ends all streams.
        let mut open = session(&seen, &Principal::Owner);
        assert!(open.check().is_ok());
        drop(views);
        assert_eq!(owner.await.status, 503);
        assert_eq!(open.check().unwrap_err().status, 503);
    }
}
