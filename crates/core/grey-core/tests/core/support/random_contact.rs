//! Random tolerances, waits for disconnected attempts, parked attempts, series, caps and prices.

use grey_core::{
    Command, CountWait, DeclareOff, DisconnectSetting, ExtendLease, GpuReading, GpuSeries, MeterStorage,
    ParkAttempt, RecordGpuSeries, RecordSeries, Sample, Series, SetDisconnect, SetEntering, SetPrices,
    SetQuotaCaps, SetTenantOwners, SetTenantUser, State, TenantId, WorkerGpuSeries, WorkerSeries,
};
use grey_proof::PriceList;

use super::{held_by, pick_worker};

/// The first user has the id that tenants choose. Random tasks have no user, so none is ever required.
fn mapping(state: &State, number: u8, choice: u64) -> Command {
    use grey_core::{MapUser, Person, RequireUsers, RunAs, UnmapUser};
    let user = RunAs { name: format!("u{}", number % 2), uid: 1_000 + u32::from(number % 3) };
    let person = state
        .tokens()
        .nth(number.into())
        .map_or_else(|| Person::Login(number.to_string()), |row| Person::Token(row.id));
    match choice % 6 {
        0 => Command::RequireUsers(RequireUsers { is_required: false }),
        kind @ (1 | 2) => {
            Command::UnmapUser(UnmapUser { name: user.name, person: (kind == 1).then_some(person) })
        }
        _ => Command::MapUser(MapUser { user, person }),
    }
}

pub fn command(state: &State, kind: u8, number: u8, ms: u64) -> Command {
    let Some((worker, row)) = pick_worker(state, number) else { return Command::Tick };
    let attempts = held_by(state, worker).into_iter();
    match kind {
        0 => Command::SetDisconnect(SetDisconnect {
            tenant: (number > 0).then_some(TenantId(number.into())),
            setting: DisconnectSetting {
                default_ms: ms.is_multiple_of(2).then_some(ms / 2),
                longest_ms: ms.is_multiple_of(3).then_some(ms),
            },
        }),
        12 if ms.is_multiple_of(3) => Command::SetEntering(SetEntering {
            tenant: (number > 0).then_some(TenantId(number.into())),
            is_allowed: ms.is_multiple_of(2),
        }),
        // Random workers have no owner, so a list would keep tasks from ever ending.
        12 if ms % 6 == 1 => {
            Command::SetTenantOwners(SetTenantOwners { tenant: TenantId(number.into()), owners: Vec::new() })
        }
        12 if ms % 6 == 2 => Command::SetTenantUser(SetTenantUser {
            tenant: TenantId(number.into()),
            uid: (!ms.is_multiple_of(5)).then_some(1_000),
            gid: None,
            reassigns: ms.is_multiple_of(4),
        }),
        12 if ms % 12 == 5 => mapping(state, number, ms / 12),
        12 if ms % 24 == 4 => Command::SetTenantAliases(grey_core::SetTenantAliases {
            tenant: TenantId(number.into()),
            aliases: (0..ms % 5).map(|alias| format!("Proj_{alias}")).collect(),
        }),
        12 if ms % 24 == 16 => Command::SetTenantMember(grey_core::SetTenantMember {
            tenant: TenantId(number.into()),
            person: grey_core::Person::Login("corp:ada".to_owned()),
            is_member: !ms.is_multiple_of(5),
        }),
        12 if ms % 48 == 10 => Command::SetPublicQueue(grey_core::SetPublicQueue { is_public: number > 0 }),
        12 if ms % 48 == 34 => Command::SetOwnership(grey_core::SetOwnership {
            tenant: (number > 0).then_some(TenantId(number.into())),
            is_enforced: !ms.is_multiple_of(5),
        }),
        12 => Command::SetQuotaCaps(SetQuotaCaps { is_on: number > 0 }),
        13 => {
            let micros = [("storage_gib_month".to_owned(), u64::from(number))].into();
            let list = PriceList { from_ms: ms, currency: "EUR".to_owned(), micros };
            Command::SetPrices(SetPrices { list, wall_ms: ms / 2 })
        }
        14 => Command::MeterStorage(MeterStorage { wall_ms: ms }),
        1 => Command::DeclareOff(DeclareOff { node: row.node }),
        2 if ms.is_multiple_of(2) => attempts
            .map(|attempt| Command::ParkAttempt(ParkAttempt { worker, attempt }))
            .next()
            .unwrap_or(Command::Tick),
        2 if ms.is_multiple_of(3) && state.feature_level() >= grey_core::GPU_USE_LEVEL => {
            let mut series = GpuSeries::default();
            series.add(ms, &[GpuReading::default()]);
            let attempts = attempts.map(|attempt| (attempt, series.clone())).collect();
            Command::RecordGpuSeries(RecordGpuSeries(WorkerGpuSeries { worker, attempts }))
        }
        2 => {
            let mut series = Series::default();
            series.push(Sample { age_ms: ms, ..Sample::default() });
            let attempts = attempts.map(|attempt| (attempt, series.clone())).collect();
            Command::RecordSeries(RecordSeries(WorkerSeries { worker, attempts }))
        }
        3..6 => {
            let counted_index = state.disconnections().get(&worker).map_or(0, |row| row.counted_index);
            Command::CountWait(CountWait { worker, counted_index, waited_ms: ms })
        }
        _ => Command::ExtendLease(ExtendLease {
            worker,
            incarnation: row.incarnation,
            session: row.session,
            attempts: attempts.map(|attempt| (attempt, ms / (1 + attempt.task.0 % 4))).collect(),
        }),
    }
}
