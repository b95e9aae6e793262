//! The Unix users of people. Servers stamp a person's user on each submission, and the state accepts only users that an
//! operator has mapped.
//!
//! A user outlives the tokens that lead to it, as jobs and schedules do. So a token can be replaced without harm to them.

use core::fmt;
use std::collections::{BTreeMap, BTreeSet};

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use crate::audit::{Audited, Description, audit_text};
use crate::jobs::Submit;
use crate::model::{
    Answer, CLUSTER, ExecutorKind, JobId, Rejection, RunAs, SandboxLevel, TaskSpec, TenantId, limits,
};
use crate::state::{ClusterKey, State, Stop, Transaction, check_text, refuse};
use crate::table::{RowIndex, RowKey, numbered_keys};

/// The holder of a token, to whom an operator grants a Unix user or a further tenant. A tenant's administrator chooses
/// the name of a token and its [`TokenPerson`](crate::TokenPerson), so neither of them can carry such a right.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Person {
    /// The id of a token that no login has made.
    Token(Digest),
    /// The name for which an identity provider vouches, behind the name of that provider and a colon.
    Login(String),
}

impl fmt::Display for Person {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Person::Token(id) => write!(formatter, "token {id}"),
            Person::Login(name) => write!(formatter, "login {}", audit_text(name)),
        }
    }
}

impl RowKey for Person {
    fn write(&self, out: &mut Vec<u8>) {
        let (kind, bytes) = match self {
            Person::Token(id) => (0, id.0.as_slice()),
            Person::Login(name) => (1, name.as_bytes()),
        };
        out.push(kind);
        out.extend_from_slice(bytes);
    }

    fn read(bytes: &[u8]) -> Option<Person> {
        match bytes {
            [0, id @ ..] => id.try_into().ok().map(|id| Person::Token(Digest(id))),
            [1, name @ ..] => String::from_utf8(name.to_vec()).ok().map(Person::Login),
            _ => None,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Uid(pub(super) u32);
numbered_keys!(Uid(u32));

/// A Unix user, and the tokens and logins that lead to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserRow {
    pub user: RunAs,
    pub people: BTreeSet<Person>,
}

/// No entry moves a person between 2 rows, so the order in which they are committed does not matter.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct UsersByPerson(BTreeMap<Person, Uid>);

impl RowIndex<Uid, UserRow> for UsersByPerson {
    fn set(&mut self, uid: &Uid, row: &UserRow, present: bool) {
        for person in &row.people {
            if present {
                self.0.insert(person.clone(), *uid);
            } else {
                self.0.remove(person);
            }
        }
    }
}

/// Gives the later submissions of a person a Unix user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapUser {
    pub user: RunAs,
    pub person: Person,
}

impl Audited for MapUser {
    fn describe(&self, _: &Transaction<'_>) -> Description {
        Description::new("user.map", format!("user {}", audit_text(&self.user.name)))
            .with("uid", self.user.uid)
            .with("for", &self.person)
    }
}

/// Removes 1 token or login of a user, or the whole user. Its live jobs stay, and are the proposer's to cancel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnmapUser {
    pub name: String,
    pub person: Option<Person>,
}

impl Audited for UnmapUser {
    fn describe(&self, _: &Transaction<'_>) -> Description {
        Description::new("user.unmap", format!("user {}", audit_text(&self.name)))
            .with_some("for", self.person.as_ref())
    }
}

/// Decides whether later tasks below the isolation level `full` need a mapped submitter. Without one they have the user
/// of their worker, and root can become anybody.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequireUsers {
    pub is_required: bool,
}

impl Audited for RequireUsers {
    fn describe(&self, _: &Transaction<'_>) -> Description {
        Description::of_cluster("user.require").with("required", self.is_required)
    }
}

impl Submit {
    /// The user of all its tasks.
    pub fn run_as(&self) -> Option<&RunAs> {
        self.groups.first()?.spec.options.run_as.as_ref()
    }

    /// Replaces the user of all tasks. A job without programs has none, so that it needs no worker that is root.
    pub fn set_run_as(&mut self, user: Option<&RunAs>) {
        let user =
            user.filter(|_| self.groups.iter().any(|group| group.spec.executor == ExecutorKind::Process));
        // Writing to shared options would copy them.
        for group in self.groups.iter_mut().filter(|group| group.spec.options.run_as.as_ref() != user) {
            group.spec.options.run_as = user.cloned();
        }
    }
}

fn check_login(name: &str) -> Result<(), Stop> {
    check_text("login", name, limits::LOGIN_TEXT_BYTES)
}

impl State {
    /// The mapped users, ascending by id.
    pub fn mapped_users(&self) -> impl Iterator<Item = &UserRow> {
        self.users.values()
    }

    pub fn mapped_user(&self, name: &str) -> Option<&UserRow> {
        self.mapped_users().find(|row| row.user.name == name)
    }

    pub fn requires_users(&self) -> bool {
        self.requires_users.contains_key(&CLUSTER)
    }

    /// The tokens of logins, each with its login name.
    pub fn logins(&self) -> &BTreeMap<Digest, String> {
        &self.logins
    }

    pub fn person_of(&self, token: &Digest) -> Person {
        self.logins.get(token).map_or(Person::Token(*token), |name| Person::Login(name.clone()))
    }

    pub fn run_as_of(&self, person: &Person) -> Option<&RunAs> {
        Some(&self.users.get(self.users.index.0.get(person)?)?.user)
    }

    /// The jobs with unfinished tasks that run as the user of this name.
    pub fn jobs_run_as(&self, name: &str) -> Vec<(TenantId, JobId)> {
        let user = |first| self.spec(first).and_then(|spec| spec.options.run_as.as_ref());
        let jobs = self.jobs.iter().filter(|(_, job)| job.counts.live() > 0);
        jobs.filter(|(_, job)| user(job.info.tasks.first).is_some_and(|user| user.name == name))
            .map(|(id, job)| (job.info.tenant, *id))
            .collect()
    }

    /// Refuses a submission whose user is not mapped any more, or that needs one.
    pub(crate) fn check_run_as(&self, body: &Submit) -> Result<(), Stop> {
        let (user, specs) = (body.run_as(), || body.groups.iter().map(|group| &group.spec));
        if specs().any(|spec| spec.options.run_as.as_ref() != user) {
            return Err(Rejection::Malformed.into());
        }
        let has_user_of_worker =
            |spec: &TaskSpec| spec.executor == ExecutorKind::Process && spec.options.full_isolation.is_none();
        match user {
            Some(user) if self.users.get(&Uid(user.uid)).is_none_or(|row| row.user != *user) => {
                user.check()?;
                refuse("user", &format!("is {user}, whom an operator has unmapped"), 0)
            }
            None if self.requires_users()
                && self.least_isolation(body.tenant) < SandboxLevel::Full
                && specs().any(has_user_of_worker) =>
            {
                refuse(
                    "submitter",
                    "has no Unix user, which this cluster requires below the isolation level `full`; ask an operator for \
                 `grey user map`",
                    0,
                )
            }
            _ => Ok(()),
        }
    }

    /// Each person has 1 user, which is ordinary, and nothing outlives its token.
    pub(crate) fn check_people(&self) -> Result<(), String> {
        let people = &self.users.index.0;
        if people.len() != self.mapped_users().map(|row| row.people.len()).sum::<usize>()
            || self.users.iter().any(|(uid, row)| uid.0 != row.user.uid || row.user.check().is_err())
        {
            return Err("a person has 2 Unix users, or one of the system".to_owned());
        }
        let mapped =
            people.keys().filter_map(|person| if let Person::Token(id) = person { Some(id) } else { None });
        match mapped.chain(self.logins.keys()).find(|id| !self.cluster.contains_key(&ClusterKey::Token(**id)))
        {
            Some(id) => Err(format!("the user or the login name of token {id} has outlived it")),
            None => Ok(()),
        }
    }
}

impl Transaction<'_> {
    /// Refuses a person that [`State::person_of`] never returns.
    pub(crate) fn check_person(&self, person: &Person) -> Result<(), Stop> {
        match person {
            Person::Login(name) => check_login(name),
            Person::Token(id) if !self.rows.cluster.contains(&ClusterKey::Token(*id)) => {
                Err(Rejection::UnknownToken(*id).into())
            }
            Person::Token(id) => self.rows.logins.get(id).map_or(Ok(()), |name| {
                refuse("token", &format!("comes from a login, and expires soon; write `--login {name}`"), 0)
            }),
        }
    }

    pub(crate) fn note_login(&mut self, token: Digest, name: String) -> Result<(), Stop> {
        check_login(&name)?;
        self.rows.logins.insert(token, name);
        Ok(())
    }

    /// Removes everything that belongs to a token whose row is removed.
    pub(crate) fn forget_token(&mut self, id: &Digest) {
        let (state, person) = (self.rows.base, Person::Token(*id));
        self.rows.logins.remove(id);
        self.forget_person(id);
        self.forget_member(&person);
        if let Some(row) = state.users.index.0.get(&person).and_then(|uid| self.rows.users.get_mut(uid)) {
            row.people.remove(&person);
        }
    }

    pub(crate) fn map_user(&mut self, body: MapUser) -> Result<Answer, Stop> {
        let (MapUser { user, person }, state) = (body, self.rows.base);
        user.check()?;
        self.check_person(&person)?;
        if let Some(other) = state.run_as_of(&person).filter(|other| **other != user) {
            return refuse(
                "user",
                &format!("cannot be added to the {person}, which has {other}; unmap that first"),
                0,
            );
        }
        let known = state.users.get(&Uid(user.uid)).or_else(|| state.mapped_user(&user.name));
        if let Some(UserRow { user: other, .. }) = known.filter(|row| row.user != user) {
            return refuse(
                "user",
                &format!("is {user}, but {other} is mapped; correct it, or unmap that user first"),
                0,
            );
        }
        if let Some(tenant) = state.tenant_with_user(user.uid).map(|tenant| self.tenant_name(tenant)) {
            let problem = format!(
                "is the user of the tenant `{tenant}`, so all of its tokens run tasks as that user; undo that with `grey tenant user {tenant} --auto`"
            );
            return refuse("uid", &problem, 0);
        }
        if known.is_none() && state.users.len() >= limits::MAPPED_USERS {
            return refuse(
                "user",
                "cannot be added, because too many users are mapped; unmap those who have left",
                limits::MAPPED_USERS as u64,
            );
        }
        let mut row = known.cloned().unwrap_or(UserRow { user, people: BTreeSet::new() });
        row.people.insert(person);
        if row.people.len() > limits::USER_MAPPINGS {
            return refuse(
                "user",
                "has too many tokens and logins; unmap some",
                limits::USER_MAPPINGS as u64,
            );
        }
        self.rows.users.insert(Uid(row.user.uid), row);
        Ok(Answer::Identity)
    }

    pub(crate) fn unmap_user(&mut self, body: UnmapUser) -> Result<Answer, Stop> {
        let Some(mut row) = self.rows.base.mapped_user(&body.name).cloned() else {
            return refuse("user", "is not mapped; `grey user list` shows all", 0);
        };
        match body.person.map(|person| row.people.remove(&person)) {
            None => self.rows.users.remove(&Uid(row.user.uid)),
            Some(true) => self.rows.users.insert(Uid(row.user.uid), row),
            Some(false) => {
                return refuse("user", "has no such token or login; `grey user list` shows all", 0);
            }
        }
        Ok(Answer::Identity)
    }

    pub(crate) fn require_users(&mut self, body: RequireUsers) -> Result<Answer, Stop> {
        match body.is_required {
            true => self.rows.requires_users.insert(CLUSTER, true),
            false => self.rows.requires_users.remove(&CLUSTER),
        }
        Ok(Answer::Identity)
    }
}
