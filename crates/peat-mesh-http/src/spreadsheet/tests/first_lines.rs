//! The first records of a table are neither its header nor its units.

use serde_json::json;

use super::{ColumnType, ImportTable, ImportedFile, RowDocuments, TableChoices, read, read_with};

fn lines(found: &ImportedFile) -> Vec<u64> {
    assert!(found.questions.is_empty() && found.errors.is_empty(), "{found:?}");
    found.documents.iter().map(|(line, _)| *line).collect()
}

#[test]
fn first_line_that_can_be_a_record_is_imported_with_a_note() {
    let mut files = Vec::new();
    for cells in [
        "#N/A,#N/A",
        "#DIV/0!,kg",
        "n.d.,N/A",
        "5 kg,3 m",
        "<5 mg,",
        "max 5,min 20",
        "(none),(blank)",
        "(hidden),(lost)",
        "M,L",
        "M3,M4",
        "broken,off",
        "max,north",
    ] {
        files.push(format!("x,y\n{cells}\n1,2\n3,4\n"));
        files.extend(["van", ""].map(|name| format!("name,x,y\n{name},{cells}\nb,1,2\nc,3,4\n")));
    }
    files.extend(
        [
            "name,x,y\nA/C,min,max\nb,1,2\nc,3,4\n",
            "id,x\nNA,kg\nb,1\nc,3\n",
            "due,x\nday,5 kg\n2026-03-01,1\n2026-03-02,3\n",
            "name,x\nstring,cm\nb,1\nc,3\n",
            "due,x\n(open),(lost)\n2026-03-01,1\n2026-03-02,3\n",
            "name,x,y\nMax,kg,cm\nb,1,2\nc,3,4\n",
            "id,x,y\nm,min,max\n7,1,2\n8,3,4\n",
            "x\ty\n5s\t10s\n1\t2\n3\t4\n",
        ]
        .map(String::from),
    );
    for file in files {
        for header in [None, Some(1)] {
            let found = read_with(&file, &TableChoices { header, ..TableChoices::default() }).unwrap();
            assert_eq!(lines(&found), [2, 3, 4], "{file}");
            assert!(found.notes.contains("set start to 3"), "{file}: {found:?}");
        }
    }
}

#[test]
fn first_row_without_numbers_is_imported_and_leaves_the_numbers_below_it() {
    for (head, first) in [
        ("x,y,z\nV,A,W", "V"),
        ("x,y,z\n-,m,m", "-"),
        ("x,y,z\n Grad ,Stück,", "Grad"),
        ("x,y,z\ng/100ml Saft,Stück/m2,Stück", "g/100ml Saft"),
        ("x,y,z\nmmH2O,V,Stück", "mmH2O"),
        ("x,y,z\n#DIV/0!,#N/A,", "#DIV/0!"),
        ("x,y,z\nSpannung,Strom,Leistung\nV,A,W", "Spannung"),
    ] {
        for header in [None, Some(1)] {
            let file = format!("{head}\n1.5,2,3\n4,5,6\n7,8,9\n");
            let found = read_with(&file, &TableChoices { header, ..TableChoices::default() }).unwrap();
            assert_eq!(lines(&found), Vec::from_iter(2..=file.lines().count() as u64), "{file}");
            let xs = found.xs().as_array().unwrap().clone();
            assert_eq!((&xs[0], &xs[xs.len() - 3..]), (&json!(first), &[json!(1.5), json!(4), json!(7)][..]));
            assert!(found.notes.contains("do not change the type"), "{file}: {found:?}");
        }
    }
}

#[test]
fn rows_below_units_get_the_same_ids_as_without_them() {
    let ids = |units: &str| {
        let file = format!("at;on;x;y\n{units}14.03.2026 10:00;true;1,5;2\n15.03.2026 10:00;false;2,5;3\n");
        let table = ImportTable::read(file.as_bytes(), &TableChoices::default(), None).unwrap();
        Vec::from_iter(RowDocuments::new(&table).map(|(_, row)| row.unwrap().0))
    };
    assert_eq!(ids("Time;Switch;V;A\n")[1..], ids(""));
}

#[test]
fn values_in_a_first_row_without_numbers_are_converted() {
    let found = read("at,on,x\n14.03.2026,true,offline\n15.03.2026,false,2\n");
    assert_eq!(found.documents[0].1, json!({"at": "2026-03-14", "on": true, "x": "offline"}));
    assert_eq!(found.xs(), json!(["offline", 2]));
}

#[test]
fn record_with_a_code_keeps_its_column_as_text() {
    for head in [
        "name,x,y\na,0123,",
        "name,x,y\na,0123,kg",
        "name,x,y\na,SW1A 1AA,n/a",
        "name,x,y\na,A1,",
        "name,x,y\na,12/b,",
        "name,x,y\na,5 kg,",
        "name,x,y\na,none,7",
        "name,x,y\na,S,\nb,M,",
    ] {
        let found = read(&format!("{head}\nc,10115,1\nd,80331,2\ne,24103,3\n"));
        assert!(found.xs().as_array().unwrap().iter().all(|x| x.is_string()), "{head}: {found:?}");
    }
    assert_eq!(read("id,x\n1,ABC\n2,10\n3,20\n").xs(), json!(["ABC", "10", "20"]));
    assert_eq!(read("x,y\nV,A\n0123,1\n10115,2\n").xs(), json!(["V", "0123", "10115"]));
}

#[test]
fn chosen_type_wins_over_a_first_row_without_numbers() {
    let with = |kind, file| {
        read_with(file, &TableChoices { types: vec![("x".to_owned(), kind)], ..TableChoices::default() })
            .unwrap()
    };
    assert_eq!(with(ColumnType::Text, "x,y\nV,A\n1,2\n3,4\n").xs(), json!(["V", "1", "3"]));
    let units = with(ColumnType::Number, "x,y\nV,A\n1,2\n3,4\n");
    assert!(lines(&units) == [3, 4] && units.notes.contains("line 2 has units"), "{units:?}");
    let record = with(ColumnType::Number, "name,x\nshirt,M\nshoe,42\nboot,44\n");
    assert_eq!((record.xs(), record.errors[0].0), (json!([42, 44]), 2));
}

#[test]
fn record_below_units_is_imported() {
    for head in ["Title\nname,x,y\n,kg,m", "TOA5,quarry\nname,x,y\nTS,kg,m", "# USGS\nname,x,y\n5s,14n,14n"] {
        let found = read(&format!("{head}\na,#N/A,5 m\nb,1,2\nc,3,4\n"));
        assert_eq!(lines(&found), [4, 5, 6], "{head}");
    }
}

#[test]
fn units_that_cannot_be_a_record_are_left_out() {
    for head in [
        "TOA5,quarry\nat,site,x\nTS,code,Grad\n,Smp,Avg",
        "# A gauge\n#\nat,site,x\n20d,5s,14n",
        "at,agency_cd,x\n20d,5s,14n",
        "at,site,x\nUTC,,m s-1",
        "at,site,x\n[yyyy-mm-dd],[text],[0.1 mm]",
        "at,site,x\nUTC,Units,1/min",
        "at,site,x\n,,Grad",
        "at,site,x\nUTC,,0.1 mm",
    ] {
        let found = read(&format!("{head}\n2026-03-01,north,1\n2026-03-02,north,2\n"));
        assert_eq!(found.xs(), json!([1, 2]), "{head}");
    }
    for file in [
        "t,x\ns,m\n0,1\n1,2\n",
        "name,x\n,[Grad]\na,1\nb,2\n",
        "n,x,i\ns,V,A\n0,1,5\n1,2,6\n",
        "id,x\n,Stück\na,1\nb,2\n",
        "name,x\n,EUR\na,1\nb,2\n",
        "name,x\n,m\na,1\nb,2\n",
    ] {
        assert_eq!(read(file).xs(), json!([1, 2]), "{file}");
    }
}

#[test]
fn comment_with_names_is_the_header_of_all_lines_below() {
    for title in ["", "# machines\n", "# machines\n# of the depot, north\n"] {
        for header in [
            "#name,x,hours",
            "# name, x, hours",
            "//name,x,hours",
            "# full name, x, hours of use",
            "# of the machine,x,2026",
        ] {
            for first in ["pump,yard,new", "pump,yard", "#pump,yard,7", "#N/A,yard,#N/A", "pump,yard,5 h"] {
                for rest in ["fan,roof,12\nlift,hall,40", "fan,roof,few\nlift,hall,many"] {
                    let file = format!("{title}{header}\n{first}\n{rest}\n");
                    let found = read(&file);
                    assert_eq!(
                        (found.xs(), &*found.questions),
                        (json!(["yard", "roof", "hall"]), ""),
                        "{file}"
                    );
                }
            }
        }
    }
}

#[test]
fn comment_with_as_many_fields_is_not_always_the_header() {
    for file in [
        "# Depot\n# Counted by Ann, Berlin\nmachine,x\npump,1\nfan,2\n",
        "#site,north\n#owner,Ann\nname,x\npump,1\nfan,2\n",
        "#site,north\n#owner,Ann\ndepth,x\n5,1\n6,2\n",
        "# Depot\n# Acme, Berlin, Germany\nmachine,x,y\npump,1,3\nfan,2,4\n",
        "# Depot\n# columns: machine,x\nmachine,x\npump,1\nfan,2\n",
        "#site,north\n#depth,x\n5,1\n6,2\n",
    ] {
        let found = read(file);
        assert_eq!((found.xs(), &*found.questions), (json!([1, 2]), ""), "{file}");
    }
}
