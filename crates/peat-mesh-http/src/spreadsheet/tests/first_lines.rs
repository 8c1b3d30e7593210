//! The first records of a table are neither its header nor its units.

use serde_json::json;

use super::{ImportedFile, TableChoices, read, read_with};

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
