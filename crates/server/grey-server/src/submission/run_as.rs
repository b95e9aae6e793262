//! The gate at which tasks get the Unix user of the person who asks for them, and the rights that this user keeps from
//! the rest of its tenant.

use grey_api::{ErrorCode, Problem, Right};
use grey_core::{RunAs, RunFields, SAFETY_LEVEL, Submit};
use grey_proof::DigestBuilder;

use crate::auth::{Principal, Submitter};
use crate::node::LiveState;

/// The Unix user of a request's sender.
pub fn of(live: &LiveState, principal: &Principal) -> Option<RunAs> {
    live.membership().run_as_of(&principal.token()?)
}

/// Makes a submission that of its sender. No request can name a user.
pub(crate) fn stamp(submitter: &Submitter, submission: &mut Submit) {
    let earlier_user = submission.run_as().cloned();
    submission.set_run_as(submitter.run_as.as_ref());
    submitter.grant(submission);
    if submitter.feature_level >= SAFETY_LEVEL {
        submission.set_person(submitter.person);
        submission.decide_separation(submitter.is_operator, earlier_user.as_ref());
    } else {
        submission.set_cache_owner(submitter.person);
    }
    // A tenant shares its idempotency keys, and the job of a colleague is no answer to the same request.
    if let Some((key, user)) = submission.key.as_mut().zip(submitter.run_as.as_ref()) {
        let mut body = DigestBuilder::domain("grey/submission-of-user/v1");
        body.field(&key.body.0);
        body.field(user.as_variable().as_bytes());
        key.body = body.finish();
    }
}

/// [`stamp`] for the run of a schedule that somebody demands. The state has the job.
pub fn run_fields(submitter: &Submitter) -> RunFields {
    let mut fields = RunFields { run_as: submitter.run_as.clone(), ..RunFields::default() };
    if submitter.feature_level >= SAFETY_LEVEL {
        fields.person = Some(Box::new(submitter.person));
        fields.by_stranger = (!submitter.is_operator).then_some(());
    }
    fields
}

/// [`stamp`] for tasks that somebody has submitted before. `is_own` says whether that was the same person.
pub fn stamp_rerun(submitter: &Submitter, submission: &mut Submit, is_own: bool) -> Result<(), Problem> {
    let before = submission.run_as().cloned();
    stamp(submitter, submission);
    // The new owner could read them, and a new user could not see what they make the program do.
    let has_secret_env = submission.groups.iter().any(|group| group.spec.options.secret_env.is_some());
    let reason = if submission.run_as() != before.as_ref() {
        format!("ran {}", in_words(before))
    } else if !is_own {
        "belongs to somebody else".to_owned()
    } else {
        return Ok(());
    };
    if has_secret_env {
        let detail = format!("the job has secret variables and {reason}, so you cannot run it again");
        return Err(Problem::new(ErrorCode::Forbidden, detail).hint("submit it yourself"));
    }
    Ok(())
}

fn in_words(user: Option<impl core::fmt::Display>) -> String {
    user.map_or_else(|| "without a mapped user".to_owned(), |user| format!("as {user}"))
}

/// Tells the sender of a request that its job has another user than `earlier`, from which it is made.
pub fn change_note<User: core::fmt::Display + PartialEq>(
    earlier: &str,
    before: Option<User>,
    now: Option<User>,
) -> Option<String> {
    (before != now).then(|| {
        format!("{earlier} was submitted {}, and the new job runs {}", in_words(before), in_words(now))
    })
}

/// Refuses everybody but the person behind `user`, if there is one. `what` runs as that user.
pub fn must_be(
    caller: Option<&RunAs>,
    user: Option<&RunAs>,
    what: &str,
    action: &str,
) -> Result<(), Problem> {
    let Some(user) = user.filter(|user| caller != Some(*user)) else { return Ok(()) };
    let problem =
        Problem::new(ErrorCode::Forbidden, format!("{what} runs as {user}, so you may not {action}"));
    Err(problem.hint(format!("ask {}, or use a token or login that is mapped to this user", user.name)))
}

/// Like [`must_be`], but accepts operators. They need to move and check everybody's work.
pub fn must_be_or_operate(
    live: &LiveState,
    principal: &Principal,
    user: Option<&RunAs>,
    what: &str,
    action: &str,
) -> Result<(), Problem> {
    must_be(of(live, principal).as_ref(), user.filter(|_| !principal.may(Right::ChangeTenants)), what, action)
}
