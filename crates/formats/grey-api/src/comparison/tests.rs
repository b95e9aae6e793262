use super::*;

/// A run of a job. An item has the form `a=1,b=2`, and so have the metrics.
fn row(job: &str, name: &str, command: &str, item: &str, metrics: &str) -> Row {
    let pairs = |text: &str| {
        let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
        Vec::from_iter(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())))
    };
    let members = Vec::from_iter(pairs(item).iter().map(|(name, value)| format!("{name:?}:{value:?}")));
    let command = match command.strip_prefix("sh -c ") {
        Some(line) => vec!["sh".to_owned(), "-c".to_owned(), line.to_owned()],
        None => command.split(' ').map(str::to_owned).collect(),
    };
    Row {
        job: job.to_owned(),
        name: name.to_owned(),
        command,
        item: (!item.is_empty()).then(|| format!("{{{}}}", members.join(","))),
        metrics: pairs(metrics).into_iter().map(|(name, value)| Metric { name, value }).collect(),
        state: "completed".to_owned(),
        ..Row::default()
    }
}

fn table(mut rows: Vec<Row>) -> Table {
    for (number, row) in rows.iter_mut().enumerate() {
        row.task = format!("t{}", number + 8);
    }
    Table::of(rows).unwrap()
}

/// The parameters and metrics, with a line for the header and one for each row.
fn shown(mut table: Table) -> String {
    table.retain_columns(|column, _| matches!(column.kind, ColumnKind::Parameter | ColumnKind::Metric));
    let mut lines = vec![Vec::from_iter(table.columns.iter().map(|column| column.name.as_str())).join("|")];
    for row in &table.rows {
        lines.push(Vec::from_iter(row.iter().map(|cell| cell.as_deref().unwrap_or("-"))).join("|"));
    }
    lines.join("\n")
}

#[test]
fn sweep_and_single_runs_share_the_column_of_a_parameter() {
    let sweep = "python train.py --rate {lr} --epochs 3 --out m_{lr}.pt";
    let rows = vec![
        row("j1", "train", sweep, "lr=0.1,seed=1", "loss=2"),
        row("j1", "train", sweep, "lr=0.01,seed=1", "loss=1"),
    ];
    assert_eq!(shown(table(rows.clone())), "lr|loss\n0.1|2\n0.01|1");
    let single = row("j2", "", "python train.py --rate=0.3 --epochs 3 --out m_{lr}.pt --fast", "", "");
    let line = r#"sh -c python train.py --rate "$GREY_ITEM_LR" --epochs 3 --out m_{lr}.pt"#;
    let rows = [rows, vec![single, row("j3", "", line, "lr=5", "acc=1")]].concat();
    let expected = "lr|seed|fast|loss|acc\n0.1|1|-|2|-\n0.01|1|-|1|-\n0.3|-|true|-|-\n5|-|-|-|1";
    assert_eq!(shown(table(rows)), expected);
}

#[test]
fn argument_has_its_own_column_if_a_row_tells_it_from_the_parameter() {
    for (one, other, expected) in [
        ("t --lr {x} --seed {x}", "t --lr {x} --seed 7", "x|seed\n2|2\n3|7"),
        ("t --lr {x}", "t --lr {x} --seed {x}", "x|seed\n2|-\n3|3"),
        ("t --lr {x} --seed 7", "t --seed {x} --lr 7", "x|lr|seed\n2|2|7\n3|7|3"),
        ("t --x {x}", "t --x 1e-{x}", "x|arg.x\n2|2\n3|1e-3"),
    ] {
        let rows = vec![row("j1", "", one, "x=2", ""), row("j2", "", other, "x=3", "")];
        assert_eq!(shown(table(rows)), expected, "{one} and {other}");
    }
    let rows =
        vec![row("j1", "", "t --lr {x} --seed {x}", "x=2", ""), row("j2", "", "t --lr 5 --seed 7", "", "")];
    assert_eq!(shown(table(rows)), "x|seed\n2|2\n5|7");
}

#[test]
fn arguments_that_differ_become_columns() {
    for (one, other, expected) in [
        ("fit.sh 0.1 x", "fit.sh -2 x", "arg1\n0.1\n-2"),
        ("train model.lr=1 +seed=2", "train model.lr=2 +seed=2", "model.lr\n1\n2"),
        ("train -n 1 --shift -1", "train -n 1 --shift -2", "shift\n-1\n-2"),
        ("python train.py", "ls", "command\npython train.py\nls"),
        ("sh -c a --n 1 && b --fast > x", "sh -c a --n 2 && b --fast > x", "n\n1\n2"),
        ("same", "same", "\n\n"),
    ] {
        assert_eq!(shown(table(vec![row("j1", "", one, "", ""), row("j2", "", other, "", "")])), expected);
    }
}

#[test]
fn variables_that_differ_become_columns() {
    let with = |job, seed: &str| Row {
        variables: BTreeMap::from([
            ("SEED".to_owned(), seed.to_owned()),
            ("TZ".to_owned(), "CET".to_owned()),
        ]),
        ..row(job, "", "train", "", "")
    };
    assert_eq!(shown(table(vec![with("j1", "1"), with("j2", "2")])), "SEED\n1\n2");
    assert!(is_parameter("SEED", "1") && !is_parameter("PATH", "/bin") && !is_parameter("HF_TOKEN", "x"));
}

#[test]
fn stages_of_pipelines_are_compared_with_their_own_kind() {
    let rows = vec![
        row("j1", "prepare", "python prepare.py data", "", ""),
        row("j1", "fit", "fit --trees 5", "", "auc=0.8"),
        row("j2", "prepare", "python prepare.py data", "", ""),
        row("j2", "fit", "fit --trees 9", "", "auc=0.9"),
    ];
    assert_eq!(shown(table(rows)), "trees|auc\n-|-\n5|0.8\n-|-\n9|0.9");
}

#[test]
fn metric_keeps_its_name_beside_a_parameter() {
    let rows = vec![
        row("j1", "", "fit --loss mse --state a", "", "loss=1,task=3"),
        row("j2", "", "fit --loss mae --state b", "", "loss=2,task=4"),
    ];
    assert_eq!(shown(table(rows)), "param.loss|param.state|loss|metric.task\nmse|a|1|3\nmae|b|2|4");
}

#[test]
fn sort_puts_nan_and_missing_values_last_in_both_directions() {
    let values = ["loss=NaN", "loss=10", "", "loss=9", "loss=-Infinity", "loss=1e-3"];
    let mut table = table(values.map(|metrics| row("j1", "", "fit", "", metrics)).into());
    let mut sorted = |name: &str, is_reversed| {
        table.sort(&[name.to_owned()], is_reversed).map(|()| Vec::from_iter(table.values(0)).join(" "))
    };
    assert_eq!(sorted("loss", false).unwrap(), "t12 t13 t11 t9 t8 t10");
    assert_eq!(sorted("LOSS", true).unwrap(), "t9 t11 t13 t12 t8 t10");
    assert_eq!(sorted("task", false).unwrap(), "t8 t9 t10 t11 t12 t13");
    let refusal = sorted("los", false).unwrap_err().to_string();
    assert_eq!(refusal, "the table has no column `los`; did you mean `loss`?");
}

#[test]
fn records_have_numbers_where_a_whole_column_has_them() {
    let rows = vec![
        row("j1", "", "fit", "lr=1e-3,id=007", "loss=NaN,steps=9007199254740993"),
        row("j1", "", "fit", "lr=1,id=8", "loss=0.30000000000000004"),
    ];
    let mut table = table(rows);
    table.retain_columns(|column, _| matches!(column.kind, ColumnKind::Parameter | ColumnKind::Metric));
    assert_eq!(
        serde_json::to_string(&table.records()).unwrap(),
        concat!(
            r#"[{"lr":0.001,"id":"007","loss":"NaN","steps":9007199254740993},"#,
            r#"{"lr":1,"id":"8","loss":0.30000000000000004,"steps":null}]"#
        )
    );
}

#[test]
fn rounded_keeps_five_digits_and_whole_numbers() {
    for (value, expected) in [
        ("0.9249974999612706", "0.925"),
        ("0.9460213440787918", "0.94602"),
        ("123456789012", "123456789012"),
        ("123456.789", "123457"),
        ("0.000012345678", "1.2346e-5"),
        ("0.930", "0.930"),
        ("-Infinity", "-Infinity"),
    ] {
        assert_eq!(rounded(value), expected);
    }
}
