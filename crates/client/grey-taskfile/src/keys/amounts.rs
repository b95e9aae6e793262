//! Amounts with units in task files.

use grey_io::units::{cpu_millicores, duration_ms, size_bytes};
use grey_request::{amount, limits};

use super::shape::Amount;

/// Sizes as `size_bytes` reads them. Only the smallest unit has no fractions.
const SIZE_PATTERN: &str = r"^\s*([0-9]+(\.0+)?\s*B|[0-9]+(\.[0-9]+)?\s*([KMGT]iB?|[kKMGT]B))\s*$";
/// Times as `duration_ms` reads them.
const TIME_PATTERN: &str = r"^\s*(([0-9]+(\.[0-9]+)?\s*(d|h|m|min|s)|[0-9]+(\.0+)?\s*ms)\s*)+$";
/// Times that have a unit twice.
const REPEATED_UNIT_PATTERN: &str = "d.*d|h.*h|m[^s].*m([^s]|$)|[^m]s.*[^m]s|ms.*ms";
const CORES_PATTERN: &str = r"^\s*([0-9]+(\.0+)?\s*m|\+?([0-9]+\.?[0-9]*|\.[0-9]+)([eE][+-]?[0-9]+)?)\s*$";
const CARDS_PATTERN: &str = r"^\s*\+?([0-9]+\.?[0-9]*|\.[0-9]+)([eE][+-]?[0-9]+)?\s*$";

pub static CORES: Amount = Amount {
    kind: "number of cores",
    parse: cpu_millicores,
    from: 0,
    to: limits::RESOURCE_TOTAL,
    written: |millicores| format!("{millicores}m"),
    may_be_number: true,
    example: "500m",
    pattern: CORES_PATTERN,
    except: None,
};

pub static GPUS: Amount = Amount {
    kind: "number of GPUs",
    parse: |text| match cpu_millicores(text) {
        Ok(milli) if !text.contains('m') => Ok(milli),
        _ => Err("a number of GPUs such as 2, or a fraction of one such as 0.25, is expected".to_owned()),
    },
    from: 0,
    to: limits::DEVICES as u64 * 1_000,
    written: |milli| {
        format!("{}.{:03}", milli / 1_000, milli % 1_000)
            .trim_end_matches('0')
            .trim_end_matches('.')
            .to_owned()
    },
    may_be_number: true,
    example: "0.25",
    pattern: CARDS_PATTERN,
    except: None,
};

const fn size(to: u64) -> Amount {
    Amount {
        kind: "size",
        parse: size_bytes,
        from: 0,
        to,
        written: |bytes| {
            // The formatter rounds a size that no unit has with one decimal.
            let text = amount::size(bytes).replace(' ', "");
            if size_bytes(&text) == Ok(bytes) { text } else { format!("{bytes}B") }
        },
        may_be_number: false,
        example: "256MiB",
        pattern: SIZE_PATTERN,
        except: None,
    }
}

pub static SIZE: Amount = size(limits::RESOURCE_TOTAL);
pub static OUTPUT: Amount = size(limits::OUTPUT_LIMIT_BYTES);

const fn time(from: u64, to: u64) -> Amount {
    Amount {
        kind: "time",
        parse: duration_ms,
        from,
        to,
        written: |time_ms| amount::time(time_ms).replace(' ', ""),
        may_be_number: false,
        example: "10m",
        pattern: TIME_PATTERN,
        except: Some(REPEATED_UNIT_PATTERN),
    }
}

pub static TIMEOUT: Amount = time(1, limits::TIMEOUT_MS);
pub static GRACE: Amount = time(0, limits::STOP_GRACE_MS);
pub static DISCONNECT: Amount = time(0, limits::DISCONNECT_MS);
