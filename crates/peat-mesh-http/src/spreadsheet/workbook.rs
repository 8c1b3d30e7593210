//! Reads a sheet of an Excel file (`.xlsx`). Cells keep their types, and a formula gives the result that was saved with it.
//!
//! calamine keeps some parts of the archive in memory, whatever their size. So all parts are unpacked and measured first.

use std::fmt::Display;
use std::io::{self, BufReader, Cursor, Read};

use calamine::{DataRef, ExcelDateTime, Reader as _, SheetType, SheetVisible, Style, Xlsx};
use quick_xml::events::Event as XmlEvent;
use zip::{ZipArchive, ZipWriter};

use super::dates::SERIAL_DAYS_MAX;
use super::grid::{CellKind, Grid};
use super::{READABLE_FORMATS, TableChoices, TableError, TableFacts, TableFormat, numbers, position};

/// Most files in the archive.
const PARTS_COUNT_MAX: usize = 10_000;
/// Largest workbook after it is unpacked, in bytes. Sheets are read row by row, so this limits the time.
const UNPACKED_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Largest row of a sheet, and largest part that is no sheet, after it is unpacked, in bytes.
const PART_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Most memory for the formats of cells and the list of sheets, in bytes.
const FORMATS_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Longest format that Excel allows, in bytes.
const FORMAT_CODE_BYTES_MAX: usize = 255;
/// Longest blank text that is an empty cell, in bytes. Longer ones count towards the limit, because many cells can share one.
const BLANK_BYTES_MAX: usize = 1024;

fn unreadable(error: impl Display) -> TableError {
    TableError::Invalid(format!("the zip archive is not a readable Excel file ({error}); {READABLE_FORMATS}"))
}

fn check(count: usize, limit: usize, unit: &'static str) -> Result<(), TableError> {
    if count > limit { Err(TableError::TooLarge { limit, unit }) } else { Ok(()) }
}

/// Fills the grid from the chosen sheet, or from the first visible one.
pub(super) fn read(
    file: &[u8],
    choices: &TableChoices,
    grid: &mut Grid,
    facts: &mut TableFacts,
) -> Result<(), TableError> {
    facts.format = TableFormat::Xlsx;
    let survey = WorkbookSurvey::of(file)?;
    if survey.has_formula_without_result {
        facts.notes.push("the file has formulas without a saved result, which are left out; open it in a spreadsheet and save it".to_owned());
    }
    if survey.has_merged_cells {
        facts.notes.push("the file has merged cells; only the first of them has their value".to_owned());
    }
    let repacked = repacked(file);
    let mut workbook = Xlsx::new(Cursor::new(repacked.as_deref().unwrap_or(file))).map_err(unreadable)?;
    let mut sheets = workbook.sheets_metadata().to_vec();
    sheets.retain(|sheet| sheet.typ == SheetType::WorkSheet);
    sheets.sort_by_key(|sheet| sheet.visible != SheetVisible::Visible);
    facts.sheets = sheets.into_iter().map(|sheet| sheet.name).collect();
    let name = match &choices.sheet {
        Some(name) => &facts.sheets[position(&facts.sheets, name, "sheet")?],
        None => facts.sheets.first().ok_or_else(|| unreadable("no sheet"))?,
    };
    fill(&mut workbook, name, grid)?;
    if choices.sheet.is_none() && facts.sheets.len() > 1 {
        let others = format!("set sheet to one of {:?}", facts.sheets);
        match grid.rows_count().min(grid.columns_count()) {
            0 | 1 => {
                facts.questions.push(format!("the sheet {name:?} looks like a cover, not a table; {others}"))
            }
            _ => facts.notes.push(format!("only the sheet {name:?} is read; {others}")),
        }
    }
    facts.sheet = Some(name.clone());
    Ok(())
}

/// Returns a copy of an archive whose two headers of a part disagree, as in their time. calamine refuses those, whereas other
/// readers trust the directory. The copy has the parts that the survey has measured.
fn repacked(file: &[u8]) -> Option<Vec<u8>> {
    let mut archive = ZipArchive::new(Cursor::new(file)).ok()?;
    archive.validate_header_consistency().err()?;
    let (mut copy, mut bytes_left) = (ZipWriter::new(Cursor::new(Vec::new())), file.len() as u64);
    for index in 0..archive.len() {
        let part = archive.by_index_raw(index).ok()?;
        // Parts that overlap would make the copy larger than the file.
        bytes_left = bytes_left.checked_sub(part.compressed_size())?;
        copy.raw_copy_file(part).ok()?;
    }
    Some(copy.finish().ok()?.into_inner())
}

fn fill(workbook: &mut Xlsx<Cursor<&[u8]>>, sheet: &str, grid: &mut Grid) -> Result<(), TableError> {
    let mut cells = workbook.worksheet_cells_reader(sheet).map_err(unreadable)?;
    let mut last = None;
    while let Some((cell, style)) = cells.next_cell_with_style_id().map_err(unreadable)? {
        let format = cells.styles().get(style).and_then(|style| style.number_format.as_ref());
        let format = format.map_or("", |format| &format.format_code);
        let (kind, text) = match cell.get_value() {
            DataRef::Empty => continue,
            DataRef::Int(whole) => number(*whole as f64, format),
            DataRef::Float(float) => number(*float, format),
            DataRef::Bool(truth) => (CellKind::Json, truth.to_string()),
            DataRef::String(text) | DataRef::DurationIso(text) => (CellKind::Text, text.clone()),
            DataRef::SharedString(text) => (CellKind::Text, (*text).to_owned()),
            DataRef::DateTime(date) => moment(date),
            DataRef::DateTimeIso(text) => (CellKind::Date, text.clone()),
            DataRef::Error(error) => (CellKind::Text, error.to_string()),
        };
        if text.len() <= BLANK_BYTES_MAX && text.trim().is_empty() {
            continue;
        }
        let place @ (row, column) = cell.get_position();
        match last.replace(place) {
            Some(last) if last >= place => return Err(unreadable("cells are not in their order")),
            Some((last_row, _)) if last_row == row => {}
            _ => grid.begin_row(row.saturating_add(1), 0)?,
        }
        grid.push(column as usize, kind, &text)?;
    }
    Ok(())
}

/// Returns a number. With a format such as `00000`, it is a code, and becomes the text that Excel shows.
fn number(float: f64, format: &str) -> (CellKind, String) {
    let Some(number) = numbers::from_float(float) else { return (CellKind::Text, float.to_string()) };
    match number.as_u64().and_then(|whole| code(whole, format)) {
        Some(text) => (CellKind::Text, text),
        None => (CellKind::Json, number.to_string()),
    }
}

/// Returns the text that Excel shows, if the format has only several zeros and fixed characters, and no currency.
fn code(whole: u64, format: &str) -> Option<String> {
    if format.len() > FORMAT_CODE_BYTES_MAX || format.contains(numbers::CURRENCIES) && !format.contains("[$-")
    {
        return None;
    }
    // `None` is the place of a digit.
    let (mut places, mut rest) = (Vec::new(), format.chars());
    while let Some(character) = rest.next() {
        match character {
            '0' => places.push(None),
            '"' => places.extend(rest.by_ref().take_while(|next| *next != '"').map(Some)),
            '\\' => places.push(Some(rest.next()?)),
            '-' | '(' | ')' | ' ' => places.push(Some(character)),
            // Padding, a language and a color add no text.
            '_' => _ = rest.next(),
            '[' if rest.as_str().starts_with("$-") || rest.as_str().starts_with(char::is_alphabetic) => {
                rest.find(|next| *next == ']')?;
            }
            // The other parts are for negative numbers, zero and texts.
            ';' => break,
            _ => return None,
        }
    }
    let width = Some(places.iter().filter(|place| place.is_none()).count()).filter(|width| *width > 1)?;
    let digits = format!("{whole:0width$}");
    let (mut text, mut digits_left) = (String::new(), digits.chars());
    // The first place also gets the digits that have none.
    let mut count = digits.len() - width + 1;
    for place in places {
        match place {
            Some(fixed) => text.push(fixed),
            None => text.extend(digits_left.by_ref().take(std::mem::replace(&mut count, 1))),
        }
    }
    Some(text)
}

fn moment(date: &ExcelDateTime) -> (CellKind, String) {
    let days = date.as_f64();
    if !(0.0..SERIAL_DAYS_MAX).contains(&days) {
        return number(days, "");
    }
    if date.is_duration() || days < 1.0 {
        let ms = (days * 86_400_000.0).round() as u64;
        let secs = ms / 1000;
        let text = format!("{:02}:{:02}:{:02}.{:03}", secs / 3600, secs / 60 % 60, secs % 60, ms % 1000);
        return (CellKind::Text, text.trim_end_matches(".000").to_owned());
    }
    let (year, month, day, hour, minute, second, ms) = date.to_ymd_hms_milli();
    let text = format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{ms:03}");
    (CellKind::Date, text.trim_end_matches(".000").trim_end_matches("T00:00:00").to_owned())
}

/// What one pass over all parts has found. The sizes in the archive are not trusted.
#[derive(Default)]
struct WorkbookSurvey {
    unpacked_bytes: usize,
    /// Number of formats and sheets. Each gets copies of names.
    formats_count: usize,
    longest_name_bytes: usize,
    has_formula_without_result: bool,
    has_merged_cells: bool,
}

impl WorkbookSurvey {
    fn of(file: &[u8]) -> Result<Self, TableError> {
        // Opening the archive reads its whole directory, in which each entry begins with these bytes.
        check(
            file.windows(4).filter(|bytes| bytes == b"PK\x01\x02").count(),
            PARTS_COUNT_MAX,
            "files in its archive",
        )?;
        let (mut archive, mut survey) =
            (ZipArchive::new(Cursor::new(file)).map_err(unreadable)?, Self::default());
        for index in 0..archive.len() {
            let part = archive.by_index(index).map_err(unreadable)?;
            // Some programs call an empty part compressed, and write no bytes for it.
            if part.compressed_size() > 0 {
                survey.add(part)?;
            }
        }
        let formats_bytes =
            survey.formats_count.saturating_mul(size_of::<Style>() + 3 * survey.longest_name_bytes);
        check(formats_bytes, FORMATS_BYTES_MAX, "bytes in the formats of its cells")?;
        Ok(survey)
    }

    fn add(&mut self, part: impl Read) -> Result<(), TableError> {
        let mut xml = quick_xml::Reader::from_reader(BufReader::new(part).take(PART_BYTES_MAX as u64 + 1));
        let config = xml.config_mut();
        (config.check_end_names, config.expand_empty_elements) = (false, true);
        let (mut buffer, mut depth, mut is_kept) = (Vec::new(), 0_usize, false);
        let (mut is_text_cell, mut lacks_result) = (false, false);
        loop {
            buffer.clear();
            match xml.read_event_into(&mut buffer) {
                Ok(XmlEvent::Start(tag)) => {
                    depth += 1;
                    match tag.local_name().as_ref() {
                        // The result of such a formula can be the empty text.
                        "c" => is_text_cell = tag.contains("\"str\""),
                        "xf" | "font" | "fill" | "border" | "sheet" => self.formats_count += 1,
                        "name" | "family" | "numFmt" | "Relationship" => {
                            (is_kept, self.longest_name_bytes) =
                                (true, self.longest_name_bytes.max(tag.len()));
                        }
                        "si" | "definedName" => is_kept = true,
                        "mergeCell" => self.has_merged_cells = true,
                        _ => {}
                    }
                }
                Ok(XmlEvent::Text(_)) => lacks_result = false,
                Ok(XmlEvent::End(tag)) => {
                    depth = depth.saturating_sub(1);
                    match tag.local_name().as_ref() {
                        "f" => lacks_result = !is_text_cell,
                        "c" => self.has_formula_without_result |= std::mem::take(&mut lacks_result),
                        "row" if depth == 2 && !is_kept => self.count(xml.get_mut())?,
                        _ => {}
                    }
                }
                // Pictures are no XML.
                Ok(XmlEvent::Eof) | Err(_) => break,
                Ok(_) => {}
            }
        }
        io::copy(xml.get_mut(), &mut io::sink()).map_err(unreadable)?;
        self.count(xml.get_mut())
    }

    /// Counts the bytes that were read, and allows the next row as many.
    fn count(&mut self, part: &mut io::Take<impl Read>) -> Result<(), TableError> {
        let bytes = PART_BYTES_MAX + 1 - part.limit() as usize;
        part.set_limit(PART_BYTES_MAX as u64 + 1);
        self.unpacked_bytes += bytes;
        check(bytes, PART_BYTES_MAX, "bytes in one unpacked part of its file")?;
        check(self.unpacked_bytes, UNPACKED_BYTES_MAX, "bytes after its file is unpacked")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_of_codes_give_the_text_that_excel_shows() {
        for (whole, format, text) in [
            (21_341_234, r"00000\-0000", "02134-1234"),
            (12_345_678, "000-00-0000", "012-34-5678"),
            (123_456, r"00\-000", "123-456"),
            (1067, "00000;@", "01067"),
            (1067, "[$-407]00000_)", "01067"),
            (7, r#""A;0"0000"#, "A;00007"),
        ] {
            assert_eq!(code(whole, format).as_deref(), Some(text), "{format}");
        }
        for format in ["", "General", "0", "0.00", "#,##0", "00%", r#"0 "days""#, r#""$"00"#, "00 [$CHF]"] {
            assert_eq!(code(5, format), None, "{format}");
        }
    }
}
