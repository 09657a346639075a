// Package output prints the results of commands: tables, JSON, YAML and user-defined layouts,
// and progress and full-screen views on a terminal. It knows nothing about Kafka or flags.
//
// A result is a slice of structs:
//
//	var f output.Format // implements pflag.Value, for -o
//	err := f.Print(os.Stdout, groups)
//
// The json tag of a field is its name everywhere: in JSON and YAML, in layouts such as
// '{topic}: {lag}', and as the column heading. The tags show and head affect tables only:
//
//	show:"-"       no column
//	show:"wide"    a column with -o wide only
//	show:"if-set"  a column only if some item has a value; for a last column that few setups have
//	show:"rows=x"  the field is a slice of structs, printed as a table below the item's row;
//	               in a pipe each of its rows starts with x and the item's first column
//	show:"rows=x,uncounted"  the same, but the item's row has no column with the number of rows
//	head:"ISR"     the column heading on a terminal, instead of the JSON name
//
// On a terminal, tables are aligned and have headings. In a pipe, columns are separated by
// tabs and there are no headings. Piped output, JSON and YAML are a released interface.
package output
