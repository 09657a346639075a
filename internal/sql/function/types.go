package function

import (
	"errors"
	"slices"

	"ottla.dev/ottla/internal/data/value"
)

// Param is what a signature accepts as one argument.
type Param uint8

// The parameters.
const (
	Any     Param = iota
	Text          // also a UUID
	Setting       // text that the planner checks if it is constant: a pattern, format or unit
	Integer       // a number without a fraction, which is converted to a bigint
	Bigint
	Numeric // only a numeric, so that integers select a signature for doubles, as in PostgreSQL
	Exact   // a bigint or a numeric
	Number
	Boolean
	Binary // a bytea, or the bytes of text
	Moment // a timestamp or date, or text or epoch milliseconds, which is converted to a timestamp
	Clock
	Interval
	Array // also text in PostgreSQL's form {a,b}
	JSON
)

// String returns the name that the reference page uses.
func (p Param) String() string {
	return [...]string{
		Any: "any", Text: "text", Setting: "text", Integer: "integer", Bigint: "integer", Numeric: "numeric",
		Exact: "numeric", Number: "number", Boolean: "boolean", Binary: "bytea", Moment: "timestamp", Clock: "time",
		Interval: "interval", Array: "array", JSON: "json",
	}[p]
}

func (p Param) accepts(k value.Kind) bool {
	switch p {
	case Text, Setting:
		return k == value.Text || k == value.UUID
	case Bigint:
		return k == value.Bigint
	case Numeric:
		return k == value.Numeric
	case Exact:
		return k == value.Bigint || k == value.Numeric
	case Integer, Number:
		return k == value.Bigint || k == value.Numeric || k == value.Double
	case Boolean:
		return k == value.Boolean
	case Binary:
		return k == value.Bytea || k == value.Text
	case Moment:
		return k == value.Timestamp || k == value.Date || k == value.Text || Number.accepts(k)
	case Clock:
		return k == value.TimeOfDay
	case Interval:
		return k == value.Interval
	case Array:
		return k == value.Array || k == value.Text
	}
	return true
}

// converts reports whether Convert may change or reject a value of a kind.
func (p Param) converts(k value.Kind) bool {
	switch p {
	case Integer:
		return k != value.Bigint && k != value.Null
	case Moment:
		return k != value.Timestamp && k != value.Null
	case Array:
		return k == value.Text
	case JSON:
		return k == value.Verbatim
	case Text:
		return k == value.UUID
	}
	return false
}

// Convert returns an argument as the implementation expects it, and reports whether that is possible.
func (p Param) Convert(v value.Value) (value.Value, bool) {
	switch {
	case !p.converts(v.Kind):
		return v, true
	case p == Integer:
		n, ok := value.Cast(v, value.Bigint)
		if order, _ := value.Compare(n, v); !ok || !v.IsNumber() || order != 0 {
			return v, false // the error shows the argument as it was
		}
		return n, true
	case p == Moment:
		return value.Cast(v, value.Timestamp)
	case p == Array:
		return parseArray(v.S)
	case p == JSON:
		return v.Normal(), true
	}
	return value.String(v.S), true
}

// literalType returns the type that a string literal takes as this parameter, or none if it stays text.
func (p Param) literalType() value.Type {
	switch p {
	case Integer, Bigint:
		return value.TypeBigint()
	case Numeric, Exact:
		return value.TypeNumeric()
	case Number:
		return value.TypeDouble()
	case Boolean:
		return value.TypeBoolean()
	case Binary:
		return value.TypeBytea()
	case Clock:
		return value.TypeTime()
	case Interval:
		return value.TypeInterval()
	case JSON:
		return value.TypeJSONB()
	}
	return value.Type{}
}

// The result types that depend on the arguments.
const (
	likeFirst     = "the first argument's type"
	likeLast      = "the last argument's type"
	likeAll       = "the arguments' type"
	likeMoment    = "the timestamp's type"
	likeJoined    = "text, or the arguments' type"
	likeDocument  = "json or jsonb"
	likeSum       = "bigint or numeric"
	otherZoning   = "timestamp or timestamptz"
	arrayOfFirst  = "array"
	arrayOfValue  = "an array of the value's type"
	elementOfList = "the elements' type"
)

// Argument is what the planner knows of an argument.
type Argument struct {
	Type     value.Type
	Literal  bool        // a string literal or NULL, whose type follows from the signature
	Constant value.Value // NULL if it is not constant
}

// isOpen reports whether the values can be of any kind.
func (a Argument) isOpen() bool { return !a.Literal && a.Type.Kind == value.Null }

// Resolution is the result of planning a call.
type Resolution struct {
	Result   value.Type   // unknown if it depends on the kinds in the records
	Literals []value.Type // for each argument, the type to which a literal must be converted, if any
}

// Resolve selects the signatures for a call. It reports false if none accepts the types.
func (f Function) Resolve(args []Argument) (Resolution, bool) {
	candidates := slices.DeleteFunc(f.taking(len(args)), func(s Signature) bool { return !s.fits(args) })
	if len(candidates) == 0 {
		return Resolution{}, false
	}
	// A literal stays text if a signature accepts that.
	asWritten := slices.DeleteFunc(slices.Clone(candidates), func(s Signature) bool { return s.convertsLiteral(args) })
	if len(asWritten) > 0 {
		candidates = asWritten
	}

	best := candidates[0]
	r := Resolution{Literals: make([]value.Type, len(args))}
	args = slices.Clone(args)
	for i, a := range args {
		if t := best.param(i).literalType(); a.Literal && t.Known() {
			r.Literals[i] = t
			args[i].Type = t
		}
	}
	r.Result = best.resultType(args)
	differs := func(s Signature) bool { return s.resultType(args) != r.Result }
	if slices.ContainsFunc(args, Argument.isOpen) && slices.ContainsFunc(candidates, differs) {
		r.Result = value.Type{}
	}
	return r, true
}

func (s *Signature) fits(args []Argument) bool {
	for i, a := range args {
		if !a.Literal && !a.isOpen() && !s.param(i).accepts(a.Type.Kind) {
			return false
		}
	}
	return true
}

func (s *Signature) convertsLiteral(args []Argument) bool {
	for i, a := range args {
		if a.Literal && !s.param(i).accepts(value.Text) {
			return true
		}
	}
	return false
}

func (s *Signature) resultType(args []Argument) value.Type {
	var first, last value.Type
	if len(args) > 0 {
		first = args[0].Type
		last = args[len(args)-1].Type
	}
	switch s.Returns {
	case likeFirst:
		return first.Unsized()
	case likeLast:
		return last.Unsized()
	case likeAll:
		return commonType(args)
	case likeMoment:
		if t := args[slices.Index(s.Params, Moment)].Type; t.Kind == value.Timestamp {
			return t.Unsized()
		}
		return value.TypeTimestamptz()
	case likeJoined:
		if first.Kind == value.Text || last.Kind == value.Text {
			return value.TypeText()
		}
		return commonType(args)
	case likeDocument:
		if first == value.TypeJSON() {
			return first
		}
		return value.TypeJSONB()
	case likeSum:
		return value.TypeBigint()
	case otherZoning:
		if last.IsZoned() {
			return value.TypeTimestamp()
		}
		return value.TypeTimestamptz()
	case arrayOfFirst:
		return value.ArrayOf(commonType(args))
	case arrayOfValue:
		return value.ArrayOf(first.Unsized())
	case elementOfList:
		return first.Element()
	}
	t, _ := value.ParseType(s.Returns) // a test parses them all
	return t
}

func commonType(args []Argument) (common value.Type) {
	for i, a := range args {
		if i == 0 {
			common = a.Type
		}
		common, _ = value.CommonType(common, a.Type)
	}
	return common.Unsized()
}

// CheckSettings returns the error that a call would have for every row, if its settings are constant. It calls the
// function once with placeholders for the other arguments.
func (f Function) CheckSettings(args []Argument) error {
	var first error
	for _, s := range f.Compile(len(args)).signatures {
		if !s.fits(args) {
			continue
		}
		samples, ok := s.samples(args)
		if !ok {
			return nil
		}
		var invalid ArgumentError
		if _, err := s.Run(samples); !errors.As(err, &invalid) {
			return nil // this signature may apply
		}
		if first == nil || slices.Contains(s.Params, Moment) { // it has the most complete list of units
			first = invalid
		}
	}
	return first
}

// samples returns the settings and placeholders. It reports false unless there are settings, all of them constant.
func (s *Signature) samples(args []Argument) (samples []value.Value, ok bool) {
	for i, a := range args {
		sample := value.Int(1)
		switch s.param(i) {
		case Setting:
			if a.Constant.Kind != value.Text {
				return nil, false
			}
			sample = a.Constant
			ok = true
		case Text, Binary:
			sample = value.String("")
		case Moment:
			sample = value.Time(0)
		case Clock:
			sample = value.Clock(0)
		case Interval:
			sample = value.Duration(0)
		}
		samples = append(samples, sample)
	}
	return samples, ok
}
