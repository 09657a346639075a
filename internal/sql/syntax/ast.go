// Package syntax parses Ottla's SQL, a subset of PostgreSQL's, into a tree in which every node knows
// its place in the text. It is a recursive descent parser with operator precedence, and is pure.
//
// It reserves fewer words than PostgreSQL, because the fields of records have names such as user
// and timestamp. Names keep their case. PostgreSQL's constructs outside the subset are rejected
// with an error that says so.
package syntax

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Limits of a text.
const (
	MaxLength = 1 << 20
	MaxDepth  = 200 // of nested expressions, subqueries and joins
)

// Span is a range of bytes in the text.
type Span struct{ Start, End int }

// Error is a fault at a place in the text.
type Error struct {
	Span
	Source  string
	Message string
}

// Errorf returns an *Error.
func Errorf(source string, at Span, format string, a ...any) error {
	return &Error{at, source, fmt.Sprintf(format, a...)}
}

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

// Query is a Select, a parenthesized query or a union, with the clauses that apply to its result.
type Query struct {
	Span
	With          []Named
	Select        *Select
	Parts         []*Query // if Select is nil
	Distinct      bool     // the parts are combined with UNION, not UNION ALL
	OrderBy       []Order
	Limit, Offset *Expr
}

// Named is a query in WITH.
type Named struct {
	Name    Name
	Columns []Name
	Query   *Query
}

// Select is a SELECT up to its HAVING.
type Select struct {
	Distinct      bool
	Items         []Item
	From          *Table // nil without FROM
	Where, Having *Expr
	GroupBy       []*Expr
}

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
	Unnest                    // Args[0]
	Join                      // Left and Right, with the condition On unless it is a cross join
)

// Table is an item in FROM.
type Table struct {
	Span
	Kind                TableKind
	Name, Alias         Name
	Columns             []Name // after the alias
	Query               *Query
	Args                []*Expr
	Left, Right         *Table
	KeepLeft, KeepRight bool // of an outer join
	On                  *Expr
}

// ExprKind is the kind of an expression.
type ExprKind int

// The kinds of expressions.
const (
	Number   ExprKind = iota // Text
	String                   // Text
	Constant                 // Text is null, true or false
	Column                   // Name
	Member                   // Name of Args[0], which may also be a table
	Star                     // all columns, of the table Name if there is one
	Cast                     // Args[0] to the type Name
	Literal                  // the type Name, followed by the string Args[0]
	Call                     // the function Name
	// Operator applies Text, in lower case, to Args. The operators and, or and in take any number.
	// The arguments of case are pairs of condition and result, then the result of ELSE; "case of" has
	// the operand before them.
	Operator
)

// Expr is an expression.
type Expr struct {
	Span
	Kind ExprKind
	Text string
	Name Name
	Args []*Expr

	// The clauses of a Call.
	Distinct bool
	Filter   *Expr
	Over     *Over
}

// Over is the window of a ranking function.
type Over struct {
	PartitionBy []*Expr
	OrderBy     []Order
}
