//! Patterns of file names, such as `%x-%A_%3a.out`.

/// Slurm's value of `%a` outside of an array.
const NO_INDEX: &str = "4294967294";

/// Fills a pattern in from the `SLURM_*` variables of a script or a task.
pub(crate) fn file_name(pattern: &str, variable: impl Fn(&str) -> Option<String>) -> String {
    if pattern.eq_ignore_ascii_case("none") {
        return "/dev/null".to_owned();
    }
    if pattern.contains('\\') {
        return pattern.replace('\\', "");
    }
    let (mut name, mut rest) = (String::new(), pattern);
    while let Some((before, after)) = rest.split_once('%') {
        name.push_str(before);
        let (digits, after) = after.split_at(after.bytes().take_while(u8::is_ascii_digit).count());
        let width = digits.parse().unwrap_or(0).min(10);
        let number = |name| variable(name).map(|number| format!("{number:0>width$}"));
        let step = variable("SLURM_STEP_ID").map(|step| format!(".{step}")).unwrap_or_default();
        let mut letters = after.chars();
        let value = match letters.next() {
            Some('%') => Some("%".to_owned()),
            Some('A') => number("SLURM_ARRAY_JOB_ID").or_else(|| number("SLURM_JOB_ID")),
            Some('a') => number("SLURM_ARRAY_TASK_ID").or(Some(NO_INDEX.to_owned())),
            Some('J') => number("SLURM_JOB_ID").map(|job| job + &step),
            Some('j') => number("SLURM_JOB_ID"),
            Some('N') => variable("SLURMD_NODENAME"),
            Some('n') => number("SLURM_NODEID"),
            Some('s') => number("SLURM_STEP_ID").or(Some("batch".to_owned())),
            Some('t') => number("SLURM_PROCID"),
            Some('u') => variable("SLURM_JOB_USER"),
            Some('x') => variable("SLURM_JOB_NAME"),
            _ => None,
        };
        rest = if value.is_some() { letters.as_str() } else { after };
        name.push_str(&value.unwrap_or_else(|| format!("%{digits}")));
    }
    name + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_pads_numbers_and_keeps_unknown_letters() {
        let name = |pattern| file_name(pattern, |name| (name == "SLURM_JOB_ID").then(|| "7".to_owned()));
        assert_eq!(name("%3j-%A-%J.%s%%%é%"), "007-7-7.batch%%é%");
        assert_eq!(name("\\%j"), "%j");
    }
}
