// Package syntax parses Ottla's SQL, a subset of PostgreSQL's, into a tree in which every node knows
// its place in the text. It is a recursive descent parser with operator precedence, and is pure.
//
// It reserves fewer words than PostgreSQL, because the fields of records have names such as user
// and timestamp. Names keep their case. PostgreSQL's constructs outside the subset are rejected
// with an error that says so.
//
// To run the main tests of this package:
//
//	go test ./internal/sql/syntax ./internal/sql
package syntax

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"ottla.dev/ottla/internal/data/sqlstate"
)

// Limits of a text.
const (
	MaxLength = 8 << 20
	MaxTokens = 1 << 21 // the memory of the parser depends on them, and not on the length
	MaxDepth  = 200     // of nested expressions, subqueries and joins
)

// Span is a range of bytes in the text.
type Span struct{ Start, End int }

// Error is a fault at a place in the text.
type Error struct {
	Span
	Source  string
	Message string
	Code    sqlstate.Code
}

// Errorf returns an *Error that is a syntax error.
func Errorf(source string, at Span, format string, a ...any) error {
	return CodedErrorf(sqlstate.SyntaxError, source, at, format, a...)
}

// Unsupportedf returns an *Error for valid SQL that Ottla lacks.
func Unsupportedf(source string, at Span, format string, a ...any) error {
	return CodedErrorf(sqlstate.FeatureNotSupported, source, at, format, a...)
}

// CodedErrorf returns an *Error with a SQLSTATE.
func CodedErrorf(code sqlstate.Code, source string, at Span, format string, a ...any) error {
	return &Error{Span: at, Source: source, Message: fmt.Sprintf(format, a...), Code: code}
}

// SQLState returns the code, for sqlstate.Of.
func (e *Error) SQLState() string { return string(e.Code) }

// Error returns the message, and the line with a mark under the offending word.
func (e *Error) Error() string {
	const context = 60 // characters on either side
	start := strings.LastIndexByte(e.Source[:e.Start], '\n') + 1
	line, _, _ := strings.Cut(e.Source[e.Start:], "\n")
	before := []rune(e.Source[start:e.Start])
	rest := []rune(strings.TrimSuffix(line, "\r"))
	if len(before) > context {
		before = append([]rune("…"), before[len(before)-context:]...)
	}
	if len(rest) > context {
		rest = append(rest[:context:context], '…')
	}
	label := fmt.Sprintf("line %d: ", strings.Count(e.Source[:start], "\n")+1)
	marks := max(1, min(len(rest), utf8.RuneCountInString(e.Source[e.Start:e.End])))
	return fmt.Sprintf("%s\n%s%s\n%s%s", Printable(e.Message), label, Printable(string(before)+string(rest)),
		strings.Repeat(" ", len(label)+len(before)), strings.Repeat("^", marks))
}

// Printable replaces each control character with a space.
func Printable(s string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, s)
}

// Name is an identifier. Its Text is empty if an optional name is absent.
type Name struct {
	Span
	Text   string
	Quoted bool
}

// Query is a Select, a list of values, a parenthesized query or a set operation, with the clauses that apply to
// its result.
type Query struct {
	Span
	With          []Named
	Select        *Select
	Values        [][]*Expr    // the rows of VALUES, which have equal lengths
	Parts         []*Query     // if there is neither; INTERSECT and EXCEPT have exactly two
	Operation     SetOperation // of several parts
	Distinct      bool         // the operation has no ALL
	OrderBy       []Order
	Limit, Offset *Expr
	WithTies      bool // the rows that tie with the last one of Limit belong to the result too
}

// SetOperation combines the rows of queries.
type SetOperation int

// The set operations.
const (
	Union SetOperation = iota
	Intersect
	Except
)

func (o SetOperation) String() string { return [...]string{"UNION", "INTERSECT", "EXCEPT"}[o] }

// Named is a query in WITH.
type Named struct {
	Name      Name
	Columns   []Name
	Query     *Query
	Recursive bool // it may refer to itself
}

// Select is a SELECT up to its HAVING.
type Select struct {
	Distinct      bool // false with DISTINCT ON
	DistinctOn    []*Expr
	Items         []Item
	From          *Table // nil without FROM
	Where, Having *Expr
	// GroupBy may have calls of rollup, cube and GroupingSets, and a Row of any length.
	GroupBy      []*Expr
	DistinctSets bool // GROUP BY DISTINCT

	windows []namedWindow
}

// WholeRow is the Operator of table.* inside an expression. Its argument is a Column with the table's name.
const WholeRow = ".*"

// GroupingSets is the name of the Call that stands for GROUPING SETS.
const GroupingSets = "grouping sets"

// Item is an entry of a select list.
type Item struct {
	Expr  *Expr
	Alias Name
}

// Order is an entry of ORDER BY.
type Order struct {
	Expr                   *Expr
	Descending, NullsFirst bool
}

// TableKind is the kind of an item in FROM.
type TableKind int

// The kinds of items in FROM.
const (
	Topic    TableKind = iota // Name, which may also be a query in WITH
	Subquery                  // Query
	Window                    // the function Name of Left and Args
	Unnest                    // of Args; for a function other than unnest, Args[0] is its Call
	Join                      // Left and Right, with On, Using or Natural unless it is a cross join
)

// Table is an item in FROM.
type Table struct {
	Span
	Kind                TableKind
	Schema              string // of Name, or ""
	Qualifiers          []Name // Schema as it is written, which a connector may precede
	Name, Alias         Name
	Columns             []Name // after the alias
	Types               []Type // of the Columns of a function, if it declares them
	Query               *Query
	Args                []*Expr
	Left, Right         *Table
	KeepLeft, KeepRight bool // of an outer join
	On                  *Expr
	Using               []Name
	Natural             bool
	Lateral             bool  // a Subquery may refer to the tables before it
	Ordinality          bool  // of Unnest
	AsOf                *Expr // the time of FOR SYSTEM_TIME AS OF
}

// ExprKind is the kind of an expression.
type ExprKind int

// The kinds of expressions.
const (
	Number   ExprKind = iota // Text
	String                   // Text
	Constant                 // Text is null, true or false
	Param                    // Index, which is 1 for $1
	Column                   // Name
	Member                   // Name of Args[0], which may also be a table
	Star                     // all columns, of the table Name if there is one, in the schema Text
	Cast                     // Args[0] to Type
	Literal                  // Type, followed by the string Args[0]
	// Call is the function Name. ARRAY[…] is a call of array, x AT TIME ZONE z is timezone(z, x), and
	// position(a IN b) is position(b, a).
	Call
	// Operator applies Text, in lower case, to Args. The operators and, or and in take any number.
	// The arguments of case are pairs of condition and result, then the result of ELSE; "case of" has
	// the operand before them.
	Operator
	ScalarQuery // the one value of Query
	Exists      // Query has a row
	// Quantified applies the operator Text to Args[0] and to each row of Query or, without one, to each element of
	// the array Args[1]. It is ALL if All is set, and otherwise ANY. IN with a query is = ANY.
	Quantified
	Row        // two or more Args in parentheses
	ArrayQuery // the values of Query, as an array
)

// Expr is an expression.
type Expr struct {
	Span
	Kind  ExprKind
	Text  string
	Name  Name
	Args  []*Expr
	Type  *Type
	Query *Query
	Index int
	All   bool
	// Bytewise means that COLLATE names a collation that compares bytes.
	Bytewise bool

	// The clauses of a Call.
	Distinct    bool
	WithinGroup bool
	OrderBy     []Order // inside the parentheses, or of WITHIN GROUP
	Filter      *Expr
	Over        *Over
}

// Type is the name of a type. One of several words has its short name: double, varchar, char, varbit, timestamptz
// or timetz.
type Type struct {
	Name
	Modifiers []int    // a length, a precision, or a precision and a scale
	Labels    []string // of an enum
	Array     bool
}

// Over is the window of a function. A reference to the WINDOW clause has been replaced by the definition.
type Over struct {
	PartitionBy []*Expr
	OrderBy     []Order
	Frame       *Frame // nil for the default

	base Name // the window that it refers to
}

// Frame is the ROWS, RANGE or GROUPS clause of a window. The kind of Start is at most that of End.
type Frame struct {
	Span
	Range      bool
	Groups     bool // the offsets count groups of rows that tie
	Start, End Bound
}

// BoundKind is the kind of the start or end of a frame.
type BoundKind int

// The kinds of bounds, in the order of the rows.
const (
	UnboundedPreceding BoundKind = iota
	Preceding
	CurrentRow
	Following
	UnboundedFollowing
)

// Bound is the start or end of a frame.
type Bound struct {
	Kind   BoundKind
	Offset *Expr // of Preceding and Following
}
