//! Tables through task files: the values that tasks get, and the refusals.

use grey_inputs::Inputs;

use crate::job::items::texts;
use crate::job::{Context, Prepared, Rules, read_in};

/// Reads a task with these further keys in `each`, whose command has these words.
fn prepared(rules: Rules, table: &[u8], each: &str, words: &str) -> Result<Prepared, String> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("job.toml");
    std::fs::write(directory.path().join("t"), table).unwrap();
    std::fs::write(&path, format!("version = 2\n[[task]]\neach = {{ {each} }}\ncommand = ['x', {words}]"))
        .unwrap();
    read_in(&path, Inputs::default(), Context { rules, ..Context::default() }).map_err(|error| error.message)
}

fn items(prepared: &Prepared) -> Vec<String> {
    texts(&prepared.request.tasks[0], &prepared.inputs).unwrap()
}

fn read(table: impl AsRef<[u8]>, words: &str) -> Result<Vec<String>, String> {
    prepared(Rules::Present, table.as_ref(), "csv = 't'", words).map(|prepared| items(&prepared))
}

#[test]
fn table_has_the_same_rows_however_a_spreadsheet_saves_it() {
    let expected =
        [r#"{"id":"007","rate":"0,10","note":"ä"}"#, r#"{"id":"s2","rate":"5","note":"two\n\"lines\""}"#];
    let with = |separator: &str| {
        "id,rate,note\n007,\"0#10\",ä\ns2,5,\"two\n\"\"lines\"\"\"\n"
            .replace(',', separator)
            .replace('#', ",")
    };
    let utf16 = format!("\u{feff}{}", with("\t")).encode_utf16().flat_map(u16::to_le_bytes).collect();
    let forms: [Vec<u8>; 13] = [
        with(",").into(),
        with(";").replace("\"0,10\"", "0,10").into(),
        format!("\u{feff}{}", with(",").replace('\n', "\r\n")).into(),
        with(",").replace('\n', "\r").into(),
        format!("sep=|\n{}", with("|")).into(),
        format!("\n,,\n{},,\n\n", with(",")).into(),
        with(",").replace("note\n", "note ,,\n").into(),
        with(",").trim_end().into(),
        format!("Plate 7\n{}", with("\t")).into(),
        format!("Plate 7;;\nMay;;\n;;\n{}", with(";")).into(),
        format!("Plate 7, run 2\n{}", with(";")).into(),
        format!("# made by plan.py\n{}", with(",")).into(),
        utf16,
    ];
    for form in forms {
        for words in ["'{id}'", "'{}'"] {
            assert_eq!(read(&form, words).unwrap(), expected, "{}", String::from_utf8_lossy(&form));
        }
    }
}

#[test]
fn used_column_settles_where_the_header_is() {
    for (table, words, expected) in [
        ("Plan\nsample,file\ns1,a\n", "'{file}'", r#"{"sample":"s1","file":"a"}"#),
        ("Date,today,\na,b,c\nx,y,z\n", "'sh', '-c', 'echo $GREY_ITEM_B'", r#"{"a":"x","b":"y","c":"z"}"#),
        ("dose\nsample,dose\ns1,5\n", "'{dose}'", r#"{"sample":"s1","dose":"5"}"#),
        ("Plan, May\nrate\n1\n", "'{rate}'", r#"{"rate":"1"}"#),
        ("name\nDoe, Jane\n", "'{name}'", r#"{"name":"Doe, Jane"}"#),
        ("id,2020\na,5\n", "'{id}'", r#"{"id":"a","2020":"5"}"#),
        ("a,b;c\n1,2;3\n", "'{c}'", r#"{"a,b":"1,2","c":"3"}"#),
    ] {
        assert_eq!(read(table, words).unwrap(), [expected], "{table}");
    }
}

#[test]
fn unusual_table_with_one_reading_keeps_its_values() {
    for (table, words, expected) in [
        ("rate\n0,5\n", "'{}'", r#"{"rate":"0,5"}"#),
        ("\"id\" \"dose\"\n\"a, b\" 5\n", "'{id}'", r#"{"id":"a, b","dose":"5"}"#),
        ("id , dose\n \"a, b\" , 5\n", "'{id}'", r#"{"id":"a, b","dose":"5"}"#),
        ("#id\ttags\ns1\ta,b\n", "'{}'", r##"{"#id":"s1","tags":"a,b"}"##),
        (",dose\ns0,NA\n", "'{column1}'", r#"{"column1":"s0","dose":"NA"}"#),
        ("colour\n#ff0000\n", "'{colour}'", r##"{"colour":"#ff0000"}"##),
        ("a,b\n\"Total\",\" 2\"\n", "'{b}'", r#"{"a":"Total","b":" 2"}"#),
    ] {
        assert_eq!(read(table, words).unwrap(), [expected], "{table}");
    }
}

#[test]
fn comment_that_names_the_columns_is_no_header() {
    assert_eq!(read("# columns: id,name\nid,name\nx,a\n", "'{name}'").unwrap(), [r#"{"id":"x","name":"a"}"#]);
}

#[test]
fn encoding_of_a_table_that_was_saved_again_as_utf8_is_refused() {
    let refused =
        prepared(Rules::Present, "name\né\n".as_bytes(), "csv = 't', encoding = 'windows-1252'", "'{name}'");
    assert!(refused.is_err_and(|message| message.contains("remove the key `encoding`")));
}

#[test]
fn ambiguous_table_is_refused_with_its_cause() {
    for (table, words, said) in [
        ("name,dose,unit\nann,5,mg\nbob,mg\n", "'{dose}'", "line 3 has 2 value(s), and the header 3"),
        ("a,b\n1,2\n0,5,3\n", "'{a}'", "line 3 has 3 value(s), and the header 2"),
        ("\"a\"\t\"b\"\n\"1\"\t\"x\"\t5\n", "'{a}'", "row names"),
        ("a,b\n1,2\n\n3,\"4\n5,6\n", "'{a}'", "line 4 has no closing quote"),
        ("\"note\"\n\"say \\\"hi\\\"\"\n", "'{note}'", "line 2 goes on after its closing quote"),
        ("0.1,5\n0.2,6\n", "'{}'", "does not look like a header"),
        ("abe,a.fq\nbea,b.fq\ncal,c.fq\n", "'{}'", "begins with `abe`, does not look like a header"),
        ("s1,x\ns2,y\n", "'{}'", "does not look like a header"),
        ("ann,x\nbob,y\n", "'{name}'", "`{name}` is not a column"),
        ("ann,x\nbob,y\n", "'{1}'", "`{1}` is not a column"),
        ("Plan\nsample,file\ns1,a\n", "'{}'", "or a title above the header in line 2"),
        ("a,b;c\n1,2;3\n", "'{}'", "name one with `separator`"),
        ("sample dose\ns1 5\n", "'{sample}'", "name their `separator`"),
        ("id\tfile\nabe\ta\n#bea\tb\n", "'{id}'", "line 3 looks like a comment"),
        ("sample,dose\n,mg\ns1,5\n", "'{dose}'", "line 2 has text above numbers"),
        ("a,b\nx,2\nTotal,2\n", "'{a}'", "line 3 looks like a total"),
        ("\"a\",\"b\"\n\"x\",2\n\"Total\",2\n", "'{a}'", "line 3 looks like a total"),
        ("a,b\n1,2\na,b\n", "'{a}'", "line 3 repeats the header"),
        ("\u{feff}a,b\n1,2\n\u{feff}a,b\n", "'{a}'", "line 3 repeats the header"),
        ("name,grp\na,x\nGrp,Name\ny,b\n", "'{name}'", "line 3 repeats the header"),
        ("name,Trial\ndate,today\nname,grp\na,x\n", "'{name}'", "line 3 repeats the header"),
        ("a,b\nx,2\nx Total,2\n", "'{a}'", "line 3 looks like a total"),
        ("id,a,b\n1,x,2\n,Summe,2\n", "'{a}'", "line 3 looks like a total"),
        ("name,grp\n----,---\na,x\n", "'{name}'", "line 2 looks like a line"),
        ("name\na\nb\n(2 rows)\n", "'{name}'", "line 4 looks like a line or a count"),
        ("a,b\n1, 2\n", "'{b}'", "`b` in line 2 has white space"),
        ("dose\n5\n", "'--dose={dsoe}'", "did you mean `{dose}`?"),
        ("#sample,n\na,5\n", "'{sample}'", "did you mean `{#sample}`?"),
        ("SAMPLE\na\n", "'{sample}'", "did you mean `{SAMPLE}`?"),
        ("```csv\na,b\n1,2\n```\n", "'{a}'", "Markdown fence"),
        ("PK\x03\x04", "'{a}'", "workbook"),
    ] {
        let read = read(table, words);
        assert!(read.as_ref().is_err_and(|message| message.contains(said)), "{table}: {read:?}");
    }
}

#[test]
fn encoding_and_separator_are_named_and_never_guessed() {
    let table = b"name:n\n\xc8\xe2\xe0\xed:1\n";
    let with =
        |keys: &str| prepared(Rules::Present, table, keys, "'{name}'").map(|prepared| items(&prepared));
    assert_eq!(
        with("csv = 't', encoding = 'windows-1251', separator = ':'").unwrap(),
        [r#"{"name":"Иван","n":"1"}"#]
    );
    for (keys, said) in [
        ("csv = 't'", "line 2 is not UTF-8 text; save the file as UTF-8, or name its `encoding`"),
        ("csv = 't', encoding = 'russian'", "the encoding `russian` is unknown"),
        ("csv = 't', encoding = 'latin1', separator = '::'", "`::` is no separator"),
        ("lines = 't', separator = ':'", "`separator` needs `csv`"),
        ("range = '1..2', encoding = 'latin1'", "`encoding` needs `csv` or `lines`"),
    ] {
        assert!(with(keys).is_err_and(|message| message.contains(said)), "{keys}: {:?}", with(keys));
    }
}

#[test]
fn doubled_braces_and_code_are_no_placeholders() {
    let words = r#"'{{other}}', '{{a}}', '${b}', '{"k": 1}', '{{.Id}}', 'awk', '{print}'"#;
    let prepared = prepared(Rules::Present, b"a\nx\n", "csv = 't'", words).unwrap();
    let expected = ["x", "{other}", "{{a}}", "${b}", r#"{"k": 1}"#, "{{.Id}}", "awk", "{print}"];
    assert_eq!(prepared.request.tasks[0].command, expected);
}

#[test]
fn json_lines_have_columns() {
    let table = b"{\"lr\": 0.10, \"id\": 1}\n\n{\"lr\": 2, \"id\": 2, \"rare\": 3}\n";
    let columns = |each: &str, words: &str| {
        let prepared = prepared(Rules::Present, table, each, words)?;
        assert_eq!(items(&prepared)[0], r#"{"lr": 0.10, "id": 1}"#);
        Ok::<_, String>(prepared.request.tasks[0].columns.join(" "))
    };
    assert_eq!(columns("lines = 't'", "'{lr}'").unwrap(), "lr");
    assert_eq!(columns("lines = 't'", "'python', '-c', 'f\"{id}\"', '{}'").unwrap(), "");
    assert_eq!(columns("csv = 't'", "'{lr}'").unwrap(), "id lr");
    assert!(columns("lines = 't'", "'{rare}'").unwrap_err().contains("`{rare}` is not a column"));
    for other in ["# runs\n{\"lr\": 1}\n", "[{\"lr\": 1}]\n"] {
        let read = prepared(Rules::Present, other.as_bytes(), "lines = 't'", "'{lr}'");
        assert!(read.is_err_and(|message| message.contains("a key of every line of JSON")), "{other}");
    }
    let broken = prepared(Rules::Present, b"{\"lr\": 1}\n{\"lr\": \n", "lines = 't'", "'{lr}'");
    assert!(broken.is_err_and(|message| message.contains("line 2 is no JSON object with the key `lr`")));
}

#[test]
fn released_rules_read_a_table_as_those_releases_did() {
    let released = |table: &[u8], each: &str| prepared(Rules::Released, table, each, "'{lr}', '{{x}}'");
    let short = released(b"name;dose;unit\r\nZ\xfcrich \x80;mg\r\nTotal;1;2\r\n", "csv = 't'").unwrap();
    let expected =
        [r#"{"name":"Zürich €","dose":"mg","unit":""}"#, r#"{"name":"Total","dose":"1","unit":"2"}"#];
    assert_eq!(items(&short), expected);
    assert_eq!(short.request.tasks[0].command, ["x", "{lr}", "{{x}}"]);
    assert!(released(b"{\"lr\": 1}\n", "lines = 't'").unwrap().request.tasks[0].columns.is_empty());
    assert!(released(b"a\n1\n", "csv = 't', separator = ';'").is_err());
}
