// Package function has the functions, operators and aggregates of Ottla's SQL in one typed table. The table drives
// binding, result types, completion and evaluation, and generates docs/users/sql-functions.md. The package is pure.
//
// A row of the table is a Signature. The kinds of values can differ from record to record, so a call selects the
// first signature of its name that accepts the values of each row. The planner makes the same choice from the types
// that it knows.
//
// To run the main tests of this package:
//
//	go test ./internal/sql
//	./test ./internal/test/sqlsuite
package function

//go:generate go test -run TestReferencePageIsCurrent -write

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
)

// Implementation computes a function from arguments that its signature has accepted and converted.
type Implementation func(args []value.Value) (value.Value, error)

// Signature is one form of a function, operator or aggregate.
type Signature struct {
	// Name is also the operation in stored plans. Aliases are other names of it.
	Name    string
	Aliases []string
	Params  []Param
	// Optional is how many of the last parameters may be left out. With Variadic, the last may be repeated.
	Optional int
	Variadic bool
	// Returns is the name of a type, or one of the rules in types.go.
	Returns string
	// TakesNull means that the implementation sees NULL arguments. Otherwise a function is NULL if any argument is,
	// and an aggregate skips such a row.
	TakesNull bool

	// At most one of these is set. With none, the planner implements the function.
	Run  Implementation
	New  func() Implementation // for an implementation that caches its last setting
	fold func(Call) fold       // of an aggregate

	// Set means that the function returns rows. The implementation returns them as an array, and Returns is the
	// type of one. Columns names their columns in FROM; with several, a row is an array, and the others are text.
	Set     bool
	Columns []string

	// WithinGroup means that the last argument is written as WITHIN GROUP (ORDER BY …).
	WithinGroup bool

	// The reference page has a row for each signature with a Doc. Syntax replaces the form name(types). The
	// Example of an aggregate reads the table of the page's introduction.
	Syntax, Doc, Example, Result string
}

type params = []Param

// Section is a group of signatures on the reference page.
type Section struct {
	Title      string
	Signatures []Signature
}

// Table returns all signatures. Among those of one name, an earlier one is preferred.
func Table() []Section {
	return []Section{
		{"Aggregates", slices.Concat(sumAggregates(), valueAggregates(), jsonAggregates(), statisticalAggregates())},
		{"Conditions", conditionalFunctions()},
		{"Numbers", slices.Concat(roundingFunctions(), mathFunctions(), divisorFunctions(), trigonometricFunctions())},
		{"Text", slices.Concat(textFunctions(), formattingFunctions())},
		{"Patterns", slices.Concat(patternFunctions(), searchFunctions())},
		{"Binary data", binaryFunctions()},
		{
			"Dates and times",
			slices.Concat(timeFunctions(), calendarFunctions(), zoneFunctions(), timeFormatFunctions()),
		},
		{"Arrays", slices.Concat(arrayFunctions(), dimensionFunctions())},
		{"JSON", slices.Concat(jsonFunctions(), jsonBuilders(), jsonEditors(), jsonSets(), jsonConversions())},
	}
}

// Function is the signatures of a name. It is empty for an unknown name, and must not be changed.
type Function []Signature

// Index has the function, operator or aggregate of each name in lower case. It must not be changed.
type Index map[string]Function

// NewIndex indexes the table. A statement or a stored plan needs it once.
func NewIndex() Index {
	x := Index{}
	for _, section := range Table() {
		for i, s := range section.Signatures {
			for _, name := range append([]string{s.Name}, s.Aliases...) {
				if x[name] == nil { // most names have one signature, which need not be copied
					x[name] = section.Signatures[i : i+1 : i+1]
				} else {
					x[name] = append(x[name], s)
				}
			}
		}
	}
	for _, s := range slices.Concat(releasedFunctions(), unspelledFunctions()) {
		x[s.Name] = append(x[s.Name], s)
	}
	return x
}

// Names returns the sorted names that a query can call.
func (x Index) Names() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(x)), func(name string) bool { return !x.IsCallable(name) })
}

// IsCallable reports whether a query can call a name. The others are operators, or internal to plans.
func (x Index) IsCallable(name string) bool {
	internal := []string{"negate", "plus", "like", "ilike"}
	isWord := strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789_") == "" && !strings.Contains(name, " ")
	return isWord && len(x[name]) > 0 && !slices.Contains(internal, name)
}

// IsAggregate reports whether f is an aggregate.
func (f Function) IsAggregate() bool { return len(f) > 0 && f[0].fold != nil }

// IsScalar reports whether Compile implements f.
func (f Function) IsScalar() bool { return len(f) > 0 && (f[0].Run != nil || f[0].New != nil) }

// TakesText reports whether a signature takes text as the argument at an index.
func (f Function) TakesText(index int) bool {
	return slices.ContainsFunc(f, func(s Signature) bool {
		exists := index < len(s.Params) || s.Variadic
		return exists && (s.param(index) == Text || s.param(index) == Setting)
	})
}

// TakesDocument reports whether a signature takes any value, and so also JSON's null, at an index.
func (f Function) TakesDocument(index int) bool {
	return slices.ContainsFunc(f, func(s Signature) bool {
		return len(s.Params) > 0 && (s.param(index) == JSON || s.param(index) == Any)
	})
}

// TakesJSON reports whether the argument at an index is of the type json or jsonb.
func (f Function) TakesJSON(index int) bool { return len(f[0].Params) > 0 && f[0].param(index) == JSON }

// Unlimited is the most arguments of a variadic function.
const Unlimited = math.MaxInt

// Arity returns the least and the most arguments of any signature.
func (f Function) Arity() (least, most int) {
	least = Unlimited
	for _, s := range f {
		least = min(least, len(s.Params)-s.Optional)
		most = max(most, len(s.Params))
		if s.Variadic {
			most = Unlimited
		}
	}
	return least, most
}

// taking returns the signatures for a number of arguments.
func (f Function) taking(args int) Function {
	return slices.DeleteFunc(slices.Clone(f), func(s Signature) bool {
		return args < len(s.Params)-s.Optional || args > len(s.Params) && !s.Variadic
	})
}

func (s *Signature) param(i int) Param { return s.Params[min(i, len(s.Params)-1)] }

// rejected returns the index of the first argument that is of a wrong kind, or -1.
func (s *Signature) rejected(args []value.Value) int {
	for i, v := range args {
		if !v.IsNull() && !s.param(i).accepts(v.Kind) {
			return i
		}
	}
	return -1
}

// Scalar is a compiled call. It is not safe for concurrent use.
type Scalar struct {
	signatures Function
	// TakesNull is false if the result is NULL for any NULL argument. Call must then not be called with one.
	TakesNull bool

	// The signature of the last call, the kinds of its arguments, and the indexes of those that it converts.
	chosen    *Signature
	kinds     []value.Kind
	converted []int

	// See Cost.
	comparesPairs bool
	growth        func(args []value.Value) int64
}

// Compile returns a call of f, for which IsScalar is true, with a number of arguments.
func (f Function) Compile(args int) Scalar {
	c := Scalar{signatures: f.taking(args), TakesNull: f[0].TakesNull}
	if args > 1 && len(c.signatures) > 0 {
		c.comparesPairs = slices.ContainsFunc(c.signatures, comparesPairs)
		c.growth = growthOf(f[0].Name)
	}
	for i, s := range c.signatures {
		if s.New != nil {
			c.signatures[i].Run = s.New()
		}
	}
	return c
}

// Call computes the function, and may change the arguments.
func (c *Scalar) Call(args []value.Value) (value.Value, error) {
	// Most rows have the kinds of the row before, and so its signature.
	same := c.chosen != nil
	for i := 0; same && i < len(args); i++ {
		same = args[i].Kind == c.kinds[i]
	}
	if !same && !c.choose(args) {
		return value.Value{}, value.ErrKind
	}
	for _, i := range c.converted {
		var ok bool
		if args[i], ok = c.chosen.param(i).Convert(args[i]); !ok {
			return value.Value{}, value.ErrKind
		}
	}
	return c.chosen.Run(args)
}

// choose finds the first signature that accepts the kinds of the arguments, and reports whether there is one.
func (c *Scalar) choose(args []value.Value) bool {
	for i := range c.signatures {
		s := &c.signatures[i]
		if s.rejected(args) >= 0 {
			continue
		}
		c.chosen = s
		c.kinds = c.kinds[:0]
		c.converted = c.converted[:0]
		for j, v := range args {
			c.kinds = append(c.kinds, v.Kind)
			if s.param(j).converts(v.Kind) {
				c.converted = append(c.converted, j)
			}
		}
		return true
	}
	return false
}

// ArgumentError reports an invalid pattern, format or unit, or an argument outside a function's domain.
type ArgumentError string

func (e ArgumentError) Error() string { return string(e) }

// CodeOf returns PostgreSQL's code for an ArgumentError, or "" if that is the general one for an invalid argument.
func CodeOf(err error) sqlstate.Code {
	switch {
	case errors.Is(err, errNegativeRoot), errors.Is(err, errPower):
		return sqlstate.InvalidArgumentForPower
	case errors.Is(err, errLogarithm):
		return sqlstate.InvalidArgumentForLogarithm
	case errors.Is(err, errDomain):
		return sqlstate.NumericValueOutOfRange
	case errors.Is(err, errDateField):
		return sqlstate.DatetimeFieldOverflow
	}
	return ""
}

func invalid(format string, a ...any) (value.Value, error) {
	return value.Value{}, argumentErrorf(format, a...)
}

func argumentErrorf(format string, a ...any) error { return ArgumentError(fmt.Sprintf(format, a...)) }

// cached returns a function that calls compile only when the setting differs from the last one.
func cached[T any](compile func(setting string) (T, error)) func(string) (T, error) {
	var last string
	var result T
	var err error
	valid := false
	return func(setting string) (T, error) {
		if !valid || setting != last {
			last = strings.Clone(setting)
			valid = true
			result, err = compile(last)
		}
		return result, err
	}
}

// optional returns an argument, or a default if the call has none.
func optional(args []value.Value, i int, otherwise value.Value) value.Value {
	if i < len(args) {
		return args[i]
	}
	return otherwise
}

func checked(v value.Value, ok bool) (value.Value, error) {
	if !ok {
		return value.Value{}, value.ErrCast
	}
	return v, nil
}

func finite(f float64) (value.Value, error) {
	if math.IsInf(f, 0) || math.IsNaN(f) {
		return value.Value{}, value.ErrOverflow
	}
	return value.Float(f), nil
}

func identity(args []value.Value) (value.Value, error) { return args[0], nil }
