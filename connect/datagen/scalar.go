package datagen

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"strconv"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/exact"
	"ottla.dev/ottla/internal/data/schema/format"
	"ottla.dev/ottla/internal/data/twos"
)

const (
	maxLength    = 1 << 20
	maxPrecision = 1000
)

// span is a range of lengths that includes both ends.
type span struct{ low, high int }

func (s span) draw(r *rand.Rand) int { return s.low + r.IntN(s.high-s.low+1) }

// lengthOf parses the annotation length, whose max is exclusive.
func lengthOf(args format.Object) (span, error) {
	switch v := args.Get("length").(type) {
	case nil:
		return span{8, 15}, nil
	case json.Number:
		if n, err := strconv.Atoi(string(v)); err == nil && n >= 0 && n <= maxLength {
			return span{n, n}, nil
		}
	case format.Object:
		low, lowErr := integer(v, "min", 0, 32)
		high, highErr := integer(v, "max", low+16, 32)
		if lowErr == nil && highErr == nil && 0 <= low && low < high && high <= maxLength+1 {
			return span{int(low), int(high - 1)}, nil
		}
	}
	return span{}, fmt.Errorf("length must be a number from 0 to %d, or an object with min and a greater max",
		maxLength)
}

// integer returns a member of an annotation, or fallback if it is missing.
func integer(o format.Object, name string, fallback int64, bits int) (int64, error) {
	if o.Get(name) == nil {
		return fallback, nil
	}
	text, _ := o.Get(name).(json.Number)
	n, err := strconv.ParseInt(string(text), 10, bits)
	if err != nil {
		return 0, fmt.Errorf("%s must be a %d-bit integer", name, bits)
	}
	return n, nil
}

func float(o format.Object, name string, fallback float64, bits int) (float64, error) {
	if o.Get(name) == nil {
		return fallback, nil
	}
	text, _ := o.Get(name).(json.Number)
	if _, err := strconv.ParseFloat(string(text), bits); err != nil {
		return 0, fmt.Errorf("%s must be a %d-bit floating-point number", name, bits)
	}
	return text.Float64()
}

func bitsOf(a *format.Avro) int {
	if a.Type == "long" || a.Type == "double" {
		return 64
	}
	return 32
}

func appendFloat(dst []byte, f float64, bits int) []byte {
	if bits == 32 {
		return binary.LittleEndian.AppendUint32(dst, math.Float32bits(float32(f)))
	}
	return binary.LittleEndian.AppendUint64(dst, math.Float64bits(f))
}

func appendBool(dst []byte, b bool) []byte {
	if b {
		return append(dst, 1)
	}
	return append(dst, 0)
}

func appendString[T string | []byte](dst []byte, s T) []byte {
	return append(binary.AppendVarint(dst, int64(len(s))), s...)
}

func (g *generator) scalar(a *format.Avro, args format.Object) (node, error) {
	limits, ok := args.Get("range").(format.Object)
	if !ok && args.Get("range") != nil {
		return nil, errors.New("range must be an object with min and max")
	}
	switch a.Type {
	case "null":
		return func(dst []byte) []byte { return dst }, nil
	case "boolean":
		odds, err := float(args, "odds", 0.5, 64)
		if err != nil || odds < 0 || odds > 1 {
			return nil, errors.New("odds must be a number from 0 to 1")
		}
		return func(dst []byte) []byte { return appendBool(dst, g.random.Float64() < odds) }, nil
	case "int", "long":
		return g.integers(a, limits)
	case "float", "double":
		return g.floats(bitsOf(a), limits)
	case "enum":
		if len(a.Symbols) == 0 {
			return nil, errors.New("an enum has no symbols")
		}
		return func(dst []byte) []byte { return binary.AppendVarint(dst, g.random.Int64N(int64(len(a.Symbols)))) }, nil
	case "string":
		return g.strings(args)
	}
	if a.Props.String("logicalType") == "decimal" {
		return g.decimals(a, limits)
	}
	length, err := lengthOf(args)
	if a.Size > maxLength {
		return nil, fmt.Errorf("the size of a fixed is limited to %d", maxLength)
	}
	return func(dst []byte) []byte {
		n := a.Size
		if a.Type == "bytes" {
			n = length.draw(g.random)
			dst = binary.AppendVarint(dst, int64(n))
		}
		for range n {
			dst = append(dst, byte(g.random.Uint32()))
		}
		return dst
	}, err
}

func (g *generator) integers(a *format.Avro, limits format.Object) (node, error) {
	bits := bitsOf(a)
	low := int64(-1) << (bits - 1)
	high := int64(math.MaxInt64) >> (64 - bits)
	switch a.Props.String("logicalType") + a.Props.String("connect.type") { // not every number is valid for these
	case "time-millis":
		low = 0
		high = 86_400_000
	case "int8":
		low = math.MinInt8
		high = math.MaxInt8
	case "int16":
		low = math.MinInt16
		high = math.MaxInt16
	}
	low, lowErr := integer(limits, "min", low, bits)
	high, highErr := integer(limits, "max", high, bits)
	if err := errors.Join(lowErr, highErr); err != nil {
		return nil, fmt.Errorf("range: %w", err)
	} else if low >= high {
		return nil, errors.New("range: min must be less than max")
	}
	return func(dst []byte) []byte {
		return binary.AppendVarint(dst, low+int64(g.random.Uint64N(uint64(high-low))))
	}, nil
}

func largest(bits int) float64 {
	if bits == 32 {
		return math.MaxFloat32
	}
	return math.MaxFloat64
}

func (g *generator) floats(bits int, limits format.Object) (node, error) {
	low := 0.0
	high := 1.0
	if limits != nil {
		low = -largest(bits)
		high = largest(bits)
	}
	low, lowErr := float(limits, "min", low, bits)
	high, highErr := float(limits, "max", high, bits)
	if err := errors.Join(lowErr, highErr); err != nil {
		return nil, fmt.Errorf("range: %w", err)
	} else if low >= high {
		return nil, errors.New("range: min must be less than max")
	}
	return func(dst []byte) []byte {
		f := g.random.Float64()
		return appendFloat(dst, float64(low*(1-f))+float64(high*f), bits) // the conversions prevent fusing, which differs by CPU
	}, nil
}

func (g *generator) decimals(a *format.Avro, limits format.Object) (node, error) {
	precision := a.Props.Int("precision")
	scale := a.Props.Int("scale")
	if precision < 1 || precision > maxPrecision || scale < 0 || scale > precision {
		return nil, fmt.Errorf("a decimal needs a precision from 1 to %d, and a scale up to that", maxPrecision)
	}
	end := exact.Pow10(precision)
	if a.Type == "fixed" && (a.Size > maxLength || end.BitLen() >= 8*a.Size) {
		return nil, errors.New("the size of a fixed does not suit its precision")
	}
	bounds := []*big.Int{new(big.Int).Sub(big.NewInt(1), end), end}
	for i, name := range []string{"min", "max"} {
		if limits.Get(name) != nil {
			d, err := connect.ParseDecimal(fmt.Sprint(limits.Get(name)))
			if err != nil {
				return nil, fmt.Errorf("range: %w", err)
			}
			if d, _ = d.Rescale(scale); d.Unscaled.CmpAbs(end) < 0 {
				bounds[i] = d.Unscaled
			} else if (d.Unscaled.Sign() > 0) == (name == "min") {
				return nil, errors.New("range: it is beyond the decimal's precision")
			}
		}
	}
	width := new(big.Int).Sub(bounds[1], bounds[0])
	if width.Sign() <= 0 {
		return nil, errors.New("range: min must be less than max")
	}
	return func(dst []byte) []byte {
		n := new(big.Int)
		for range width.BitLen()/64 + 2 {
			n.Lsh(n, 64).Add(n, new(big.Int).SetUint64(g.random.Uint64()))
		}
		return appendDecimal(dst, a, n.Mod(n, width).Add(n, bounds[0]))
	}, nil
}

func appendDecimal(dst []byte, a *format.Avro, unscaled *big.Int) []byte {
	if a.Type == "bytes" {
		return appendString(dst, twos.Append(nil, unscaled, 0))
	}
	return twos.Append(dst, unscaled, a.Size)
}

func (g *generator) strings(args format.Object) (node, error) {
	length, err := lengthOf(args)
	if err != nil {
		return nil, err
	}
	expr := "[A-Za-z0-9]*"
	if args.Get("regex") != nil {
		if expr = args.String("regex"); expr == "" {
			return nil, errors.New("regex must be a string that is not empty")
		}
	}
	p, err := newPattern(expr)
	if err != nil {
		return nil, fmt.Errorf("regex: %w", err)
	}
	free := args.Get("length") == nil && p.high < unbounded
	length = span{p.clamp(length.low), p.clamp(length.high)}
	prefix := args.String("prefix")
	suffix := args.String("suffix")
	var text []byte
	return func(dst []byte) []byte {
		want := anyLength
		if !free {
			want = length.draw(g.random)
		}
		text = append(p.generate(append(text[:0], prefix...), g.random, want), suffix...)
		return appendString(dst, text)
	}, nil
}

// iteration counts from start in steps, and wraps around before restart.
func (g *generator) iteration(a *format.Avro, args format.Object) (node, error) {
	o, _ := args.Get("iteration").(format.Object)
	if o.Get("start") == nil {
		return nil, errors.New("iteration must be an object with start")
	}
	var nth func(dst []byte, n int64) []byte
	var err error
	switch a.Type {
	case "boolean":
		start, ok := o.Get("start").(bool)
		if !ok || len(o) > 1 {
			err = errors.New("that of a boolean has only start, which is true or false")
		}
		nth = func(dst []byte, n int64) []byte { return appendBool(dst, start != (n%2 == 1)) }
	case "int", "long", "string", "float", "double":
		var s *sequence
		s, err = newSequence(o, a.Type == "float" || a.Type == "double", bitsOf(a))
		nth = func(dst []byte, n int64) []byte {
			v := s.at(n)
			switch a.Type {
			case "string":
				return appendString(dst, args.String("prefix")+v.String()+args.String("suffix"))
			case "int", "long":
				return binary.AppendVarint(dst, v.Unscaled.Int64())
			default:
				f, _ := strconv.ParseFloat(v.String(), 64) // it is within the type's range
				return appendFloat(dst, f, bitsOf(a))
			}
		}
	default:
		err = fmt.Errorf("it is not supported for the type %s", a.Type)
	}
	if err != nil {
		return nil, fmt.Errorf("iteration: %w", err)
	}
	i := len(g.counters)
	g.counters = append(g.counters, 0)
	return func(dst []byte) []byte {
		g.counters[i]++
		return nth(dst, g.counters[i]-1)
	}, nil
}

// sequence is an iteration in exact decimal arithmetic, so that steps of 0.1 do not drift.
type sequence struct {
	start, first, step, period *big.Int // first is relative to start
	scale                      int
}

func newSequence(o format.Object, fractional bool, bits int) (*sequence, error) {
	s := &sequence{}
	given := map[string]connect.Decimal{}
	for _, name := range []string{"start", "restart", "step", "initial"} {
		if o.Get(name) == nil {
			continue
		}
		_, err := integer(o, name, 0, bits)
		if fractional {
			_, err = float(o, name, 0, bits)
		}
		if err != nil {
			return nil, err
		}
		given[name], err = connect.ParseDecimal(fmt.Sprint(o.Get(name)))
		if err != nil || given[name].Scale > maxPrecision {
			return nil, fmt.Errorf("%s has too many digits", name)
		}
		s.scale = max(s.scale, given[name].Scale)
	}
	get := func(name string, fallback *big.Int) *big.Int {
		d, ok := given[name]
		if !ok {
			d = connect.Decimal{Unscaled: fallback}
		}
		d, _ = d.Rescale(s.scale) // exact
		return d.Unscaled
	}
	end := big.NewInt(int64(math.MaxInt64) >> (64 - bits))
	if fractional {
		end, _ = big.NewFloat(largest(bits)).Int(nil)
	}
	if step, ok := given["step"]; ok && step.Unscaled.Sign() < 0 {
		end.Neg(end)
	}
	s.start = get("start", nil)
	s.first = new(big.Int)
	s.period = new(big.Int).Sub(get("restart", end), s.start)
	s.step = get("step", big.NewInt(int64(s.period.Sign())))
	if s.step.Sign() == 0 || s.step.Sign() != s.period.Sign() {
		return nil, errors.New("step must lead from start to restart, and not be 0")
	}
	if _, ok := given["initial"]; ok {
		s.first.Sub(get("initial", nil), s.start)
	}
	return s, nil
}

func (s *sequence) at(n int64) connect.Decimal {
	v := big.NewInt(n)
	v.Mul(v, s.step).Add(v, s.first).Rem(v, s.period)
	return connect.Decimal{Unscaled: v.Add(v, s.start), Scale: s.scale}
}
