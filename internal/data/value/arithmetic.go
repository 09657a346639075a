package value

import (
	"math"

	"ottla.dev/ottla/internal/data/sqlstate"
)

// The reasons why an operation or a cast has no value.
var (
	ErrKind           = sqlstate.Errorf(sqlstate.DatatypeMismatch, "wrong kind of value")
	ErrCast           = sqlstate.Errorf(sqlstate.InvalidTextRepresentation, "failed cast")
	ErrTimeCast       = sqlstate.With(sqlstate.InvalidDatetimeFormat, ErrCast)
	ErrOverflow       = sqlstate.Errorf(sqlstate.NumericValueOutOfRange, "overflow")
	ErrTimeOverflow   = sqlstate.With(sqlstate.DatetimeFieldOverflow, ErrOverflow)
	ErrDivisionByZero = sqlstate.Errorf(sqlstate.DivisionByZero, "division by zero")
)

// Arithmetic applies one of + - * / % to two values that are not NULL, by PostgreSQL's rules.
func Arithmetic(op byte, a, b Value) (Value, error) {
	switch {
	case a.Kind == Bigint && b.Kind == Bigint:
		return IntegerArithmetic(op, a.N, b.N)
	case !a.IsNumber() || !b.IsNumber():
		return timeArithmetic(op, a, b)
	case a.Kind != Double && b.Kind != Double:
		v, err := decimalArithmetic(op, a, b)
		return v.WithPadding(a.IsPadded() || b.IsPadded()), err
	}
	v, err := FloatArithmetic(op, a.Float(), b.Float())
	if err == nil && a.IsReal() && b.IsReal() {
		return toReal(v)
	}
	return v, err
}

// IntegerArithmetic is Arithmetic for two bigints.
func IntegerArithmetic(op byte, a, b int64) (Value, error) {
	var n int64
	fits := true
	switch {
	case op == '+':
		n = a + b
		fits = (n > a) == (b > 0)
	case op == '-':
		n = a - b
		fits = (n < a) == (b > 0)
	case op == '*':
		n, fits = multiply(a, b)
	case b == 0:
		return Value{}, ErrDivisionByZero
	case op == '/':
		n = a / b
		fits = a != math.MinInt64 || b != -1
	default:
		n = a % b
	}
	if !fits {
		return Value{}, ErrOverflow
	}
	return Int(n), nil
}

// FloatArithmetic is Arithmetic for two doubles.
func FloatArithmetic(op byte, a, b float64) (Value, error) {
	switch {
	case op == '+':
		return Finite(a + b)
	case op == '-':
		return Finite(a - b)
	case op == '*':
		return Finite(a * b)
	case b == 0:
		return Value{}, ErrDivisionByZero
	case op == '/':
		return Finite(a / b)
	}
	return Finite(math.Mod(a, b))
}

// Finite returns a double, or ErrOverflow for an infinity or NaN.
func Finite(f float64) (Value, error) {
	if math.IsInf(f, 0) || math.IsNaN(f) {
		return Value{}, ErrOverflow
	}
	return Float(f), nil
}

// Negate returns the negative of a number or an interval.
func Negate(v Value) (Value, error) {
	switch {
	case v.IsReal():
		return Real(float32(-v.Float())), nil
	case v.Kind == Double:
		negative := Float(-v.Float())
		if v.S != "" {
			negative.extra = v.extra
			negative.S = negateText(v.S)
		}
		return negative, nil
	case v.Kind == Interval:
		months, days, micros := v.Parts()
		return MakeInterval(-months, -days, -micros)
	case v.IsNumber():
		return Arithmetic('-', Int(0), v)
	}
	return Value{}, ErrKind
}

func negateText(number string) string {
	digits, negative := cutSign(number)
	if negative {
		return digits
	}
	return "-" + digits
}

// timeArithmetic computes the operations on dates, times and intervals, and returns ErrKind for all others.
func timeArithmetic(op byte, a, b Value) (Value, error) {
	// Put the operands of the operations that commute into one order.
	if op == '+' && (b.Class() == Timestamp || b.Kind == TimeOfDay && a.Kind == Interval) ||
		op == '*' && b.Kind == Interval {
		a, b = b, a
	}
	switch {
	case (op == '*' || op == '/') && a.Kind == Interval && b.IsNumber():
		return scaleInterval(op, a, b.Float())
	case op != '+' && op != '-':
	case b.Kind == Interval:
		months, days, micros := b.Parts()
		if op == '-' {
			return addInterval(a, -months, -days, -micros)
		}
		return addInterval(a, months, days, micros)
	case a.Kind == Date && b.Kind == Bigint:
		days, err := IntegerArithmetic(op, a.Days(), b.N)
		if err != nil || days.N < minTime/Day || days.N > maxTime/Day {
			return Value{}, ErrTimeOverflow
		}
		return DateFromDays(days.N), nil
	case op == '+' && a.Class() == Timestamp && b.Kind == TimeOfDay:
		return validTime(TimeMicros(a.Micros() + b.N))
	case op == '+':
	case a.Kind == Date && b.Kind == Date:
		return Int(a.Days() - b.Days()), nil
	case a.Class() == Timestamp && b.Class() == Timestamp:
		return DurationMicros(a.Micros() - b.Micros()), nil
	case a.Kind == TimeOfDay && b.Kind == TimeOfDay:
		return MakeInterval(0, 0, a.N-b.N)
	}
	return Value{}, ErrKind
}

// addInterval adds the parts of an interval to a value. Every day has 24 hours; see ArithmeticInZone.
func addInterval(v Value, months, days, micros int64) (Value, error) {
	switch v.Class() {
	case Timestamp:
		if months != 0 {
			v = addMonths(v, months)
		}
		return validTime(TimeMicros(v.Micros() + days*microsPerDay + micros))
	case TimeOfDay:
		_, clock := floorDivide(v.N+micros, microsPerDay)
		return Clock(clock), nil
	case Interval:
		ownMonths, ownDays, ownMicros := v.Parts()
		return MakeInterval(ownMonths+months, ownDays+days, ownMicros+micros)
	}
	return Value{}, ErrKind
}

// scaleInterval multiplies or divides an interval. As in PostgreSQL, a fraction of a month goes to the days, and a
// fraction of a day to the time, but nothing moves to a larger unit.
func scaleInterval(op byte, v Value, factor float64) (Value, error) {
	if op == '/' && factor == 0 {
		return Value{}, ErrDivisionByZero
	}
	// The conversions to float64 keep the compiler from fusing operations, which would round differently.
	scale := func(n int64) float64 {
		if op == '/' {
			return float64(n) / factor
		}
		return float64(float64(n) * factor)
	}
	sixPlaces := func(f float64) float64 { return math.RoundToEven(f*1e6) / 1e6 }
	const secondsPerDay = Day / Second

	oldMonths, oldDays, oldMicros := v.Parts()
	months, monthFraction := math.Modf(scale(oldMonths))
	days, dayFraction := math.Modf(scale(oldDays))
	monthDays := sixPlaces(monthFraction * daysPerMonth)
	seconds := sixPlaces((dayFraction + monthDays - math.Trunc(monthDays)) * secondsPerDay)
	carriedDays := math.Trunc(seconds / secondsPerDay)
	seconds -= carriedDays * secondsPerDay
	days += carriedDays + math.Trunc(monthDays)
	micros := math.RoundToEven(scale(oldMicros) + float64(seconds*microsPerSecond))

	wholeMonths, monthsFit := toInt(months)
	wholeDays, daysFit := toInt(days)
	wholeMicros, microsFit := toInt(micros)
	if !monthsFit || !daysFit || !microsFit {
		return Value{}, ErrTimeOverflow
	}
	return MakeInterval(wholeMonths, wholeDays, wholeMicros)
}
