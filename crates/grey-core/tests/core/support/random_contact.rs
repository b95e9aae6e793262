//! Random tolerances, waits for disconnected attempts, parked attempts, series, caps and prices.

use grey_core::{
    Command, CountWait, DeclareOff, DisconnectSetting, ExtendLease, MeterStorage, ParkAttempt, RecordSeries,
    Sample, Series, SetDisconnect, SetEntering, SetPrices, SetQuotaCaps, SetTenantOwners, SetTenantUser,
    State, TenantId, WorkerSeries,
};
use grey_proof::PriceList;

use super::{held_by, pick_worker};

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
