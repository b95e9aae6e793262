//! Changes that a user makes on a page.

use axum::extract::{Form, Path};
use axum::response::Redirect;
use grey_api::calls;
use serde::Deserialize;

use crate::session::{Failure, Session, id};

/// `POST /ui/jobs/{id}/cancel`.
pub(crate) async fn cancel_job(session: Session, Path(job): Path<String>) -> Result<Redirect, Failure> {
    let job = id(&job, 'j', "job")?;
    session.call(calls::cancel_job(job)).await?;
    Ok(Redirect::to(&format!("/ui/jobs/{job}")))
}

/// `POST /ui/tasks/{id}/cancel`.
pub(crate) async fn cancel_task(session: Session, Path(task): Path<String>) -> Result<Redirect, Failure> {
    let task = id(&task, 't', "task")?;
    session.call(calls::cancel_task(task)).await?;
    Ok(Redirect::to(&format!("/ui/tasks/{task}")))
}

#[derive(Deserialize)]
pub(crate) struct RerunForm {
    /// `failed` or `all`.
    #[serde(default)]
    which: String,
    /// Some tasks instead.
    #[serde(default)]
    tasks: String,
    /// The form's own idempotency key, so that 2 clicks start 1 job.
    key: String,
}

/// `POST /ui/jobs/{id}/rerun`: runs tasks again, and shows their new job.
pub(crate) async fn rerun(
    session: Session,
    Path(job): Path<String>,
    Form(form): Form<RerunForm>,
) -> Result<Redirect, Failure> {
    let job = id(&job, 'j', "job")?;
    let rerun = calls::rerun_job(job, Some(&form.key));
    let rerun = match form.tasks.as_str() {
        "" => rerun.which(form.which.as_str()),
        tasks => rerun.tasks(tasks),
    };
    let created = session.call(rerun).await?;
    Ok(Redirect::to(&format!("/ui/jobs/{}", created.job)))
}
