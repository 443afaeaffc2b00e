package fault

// Errors and notes about a whole file of users.
var (
	SheetWorkbook = declare(Invalid, "sheet_workbook", "the file is a workbook or an archive: save the sheet as CSV")
	SheetArchive  = declare(Invalid, "sheet_archive", "the file is an archive or a database table, such as the data export of EMQX 5, "+
		"whose users cannot be read: let the old broker verify each password once, with mqcluster move start or auth.sources.broker")
	SheetWithoutPasswords = declare(Invalid, "sheet_without_passwords", "the file is a user list from EMQX's REST API, which has "+
		"no passwords: let the old broker verify each password once, with mqcluster move start or auth.sources.broker")
	SheetJSONInvalid = declare(Invalid, "sheet_json_invalid", "the file is JSON, but incomplete or invalid at line %s: export it again", "line")
	SheetJSONUnknown = declare(Invalid, "sheet_json_unknown", "the file is JSON, but neither a data export of EMQX 4 nor a user list "+
		"for EMQX 5: save the users as CSV, or use mqcluster apply for its own files")
	SheetWithoutUsers = declare(Invalid, "sheet_without_users", "this data export of EMQX 4 has no MQTT users, so they are in another "+
		"database: export that table as CSV, or let the old broker verify each password once, with mqcluster move start or auth.sources.broker")
	SheetEmpty = declare(Invalid, "sheet_empty",
		"there are no users to import: the file must contain one NAME:PASSWORD per line, or a table with a header")
	SheetEncodingNeeded = declare(Invalid, "sheet_encoding_needed", "the file is not UTF-8: save it as UTF-8 (in Excel, CSV UTF-8), "+
		"or name its encoding with --encoding, such as gbk, big5, shift_jis, euc-kr or windows-1252")
	SheetEncodingAmbiguous = declare(Invalid, "sheet_encoding_ambiguous", "the file is valid UTF-8, and would have other characters as %s: "+
		"omit --encoding if it is UTF-8, and otherwise save it as UTF-8 (in Excel, CSV UTF-8)", "encoding")
	SheetNotGBK  = declare(Invalid, "sheet_not_gbk", "the file is UTF-8 or UTF-16: omit --encoding")
	SheetNotText = declare(Invalid, "sheet_not_text", "the file is not text in its encoding: %s", "reason")
	SheetGarbled = declare(Invalid, "sheet_garbled",
		"line %s has bytes that are invalid in the file's encoding: check --encoding, or correct the line and save the file as UTF-8", "line")
	SheetAmbiguous = declare(Invalid, "sheet_ambiguous", "line %s is a header, "+
		"but the file can also be read as NAME:PASSWORD lines: specify --format table or --format lines", "line")
	SheetChanged = declare(Conflict, "sheet_changed",
		"nothing was imported, because users of this sheet were changed by somebody else in the meantime: preview it again")
	ImportAPIRole = declare(Invalid, "import_api_role", "it would get access to the dashboard and the API with the role %s: "+
		"remove the row or the role, or import such users separately and name that role with --role", "role")
	NoteEncoding = declare(Invalid, "note_encoding", "the file is not UTF-8 and is read as %s", "encoding")
	NoteColumns  = declare(Invalid, "note_columns", "ignored: %s", "what")
	NotePreamble = declare(Invalid, "note_preamble", "the text above the header on line %s is ignored", "line")
	NoteRows     = declare(Invalid, "note_rows", "%s: %s", "what", "reason")
)

// Refused rows. Their sentences follow "line N", and their arguments never quote a cell.
var (
	RowNoName     = declare(Invalid, "row_no_name", "has no name")
	RowNoPassword = declare(Invalid, "row_no_password",
		"has no password: add one, or use --generate-passwords, --generate-certs or --no-password")
	RowDuplicate = declare(Invalid, "row_duplicate", "has the same name as line %s: remove one of them", "line")
	RowNameCase  = declare(Invalid, "row_name_case", "has a name that differs only in letter case from line %s, "+
		"so they would share a file on some systems: import them separately", "line")
	RowFewCells = declare(Invalid, "row_few_cells", "has %s cells, but the header on line %s has %s: "+
		"use the same separator as the header, and do not omit empty cells", "cells", "line", "titles")
	RowManyCells = declare(Invalid, "row_many_cells", "has %s cells, but the header on line %s has %s: "+
		"quote cells that contain the separator, and remove extra cells or give them a title", "cells", "line", "titles")
	RowDateInvalid = declare(Invalid, "row_date_invalid",
		"has an expiry that is not a valid date: use the form 2027-03-31 or 2027-03-31 18:00, or never")
	RowDateAmbiguous = declare(Invalid, "row_date_ambiguous", "has an expiry with an ambiguous day and month, "+
		"and the other dates do not show the order: use the form 2027-03-31 or 2027-03-31 18:00, or never")
	RowCellNumber = declare(Invalid, "row_cell_number",
		"has %s that a spreadsheet turned into a number or formula: format the column as text and enter it again", "what")
	RowCellError = declare(Invalid, "row_cell_error",
		"has %s that is a spreadsheet's error value: correct the formula or widen the column, and save the sheet again", "what")
	RowNameNotFile = declare(Invalid, "row_name_not_file",
		"has a name that cannot be used as a file name: it must not contain slashes, begin with a dot or be ca")
	RowNameTooLong = declare(Invalid, "row_name_too_long",
		"has a name that is too long for a certificate: use at most %s characters", "limit")
	RowNameCorrupt = declare(Invalid, "row_name_corrupt", "has an invisible or corrupt character in the name: retype it")
	RowNameInvalid = declare(Invalid, "row_name_invalid",
		"has a name that contains a control character or is longer than 255 bytes")
	RowNameSeparator = declare(Invalid, "row_name_separator",
		"has a separator inside the name: use the header's separator, or quote the name")
	RowPasswordCorrupt = declare(Invalid, "row_password_corrupt",
		"has a line break or a corrupt character in the password: retype it")
	RowHashUnknown = declare(Invalid, "row_hash_unknown", "has %s: specify the old broker's algorithm with "+
		"--hash-algorithm, or use --hash-algorithm plain if these are plain-text passwords", "what")
	// RowEncoding is not returned, but stored audit records may have it.
	RowEncoding = declare(Invalid, "row_encoding", "is not UTF-8: save the file as UTF-8 (in Excel, CSV UTF-8), or name its encoding with --encoding")
	RowNoColon  = declare(Invalid, "row_no_colon", "has no colon, and the file has no header: use NAME:PASSWORD, "+
		"or begin the table with a line such as name,password,roles")
	RowNoHeader = declare(Invalid, "row_no_header", "looks like a row of a table, and the file has no header: "+
		"begin the table with a line such as name,password,roles; if it is NAME:PASSWORD, use --format lines")
	RowSecondHeader = declare(Invalid, "row_second_header", "is a second header: remove it")
	RowOpenQuote    = declare(Invalid, "row_open_quote", "has a quote that is never closed")
	RowAPIRole      = declare(Invalid, "row_api_role", "is a user with an api- role, which gives access to the dashboard: "+
		"remove the line, or name that role among the roles for every row")
)
