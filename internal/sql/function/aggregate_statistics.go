package function

import (
	"bytes"
	"encoding/binary"
	"maps"
	"math"
	"slices"

	"ottla.dev/ottla/internal/data/exact"
	"ottla.dev/ottla/internal/data/value"
)

func statisticalAggregates() []Signature {
	spread := func(name, alias string, f variance, doc, result string) []Signature {
		s := Signature{Name: name, Params: params{Exact}, Returns: "numeric", fold: func(Call) fold { return f }}
		if alias != "" {
			s.Aliases = []string{alias}
		}
		ofDoubles := s
		ofDoubles.Params = params{Number}
		ofDoubles.Returns = "double precision"
		s.Doc = doc + "; a double for doubles"
		s.Example = name + "(n)"
		s.Result = result
		return []Signature{s, ofDoubles}
	}
	return slices.Concat(
		spread("var_samp", "variance", variance{sample: true}, "The variance of a sample", "2.3333333333333333"),
		spread("var_pop", "", variance{}, "The variance of a population", "1.5555555555555556"),
		spread("stddev_samp", "stddev", variance{sample: true, root: true},
			"The standard deviation of a sample", "1.5275252316519467"),
		spread("stddev_pop", "", variance{root: true}, "The standard deviation of a population", "1.2472191289246471"),
		pairAggregates(),
		rankAggregates(),
	)
}

func pairAggregates() []Signature {
	pair := func(name string, f func(n exact.Decimal, m *moments) (value.Value, error), doc, result string) Signature {
		return Signature{
			Name: name, Params: params{Number, Number}, Returns: "double precision",
			fold: func(Call) fold { return pairStatistic{compute: f} },
			Doc:  doc, Example: name + "(2 * n + 1, n)", Result: result,
		}
	}
	return []Signature{
		pair("covar_samp", sampleCovariance, "The covariance of a sample", "4.666666666666667"),
		pair("covar_pop", populationCovariance, "The covariance of a population", "3.111111111111111"),
		pair("corr", correlation, "The correlation coefficient", "1"),
		pair("regr_slope", slope, "The slope of the least-squares line of the first argument over the second", "2"),
		pair("regr_intercept", intercept, "The intercept of that line", "1"),
	}
}

func rankAggregates() []Signature {
	return []Signature{
		{
			Name: "percentile_cont", Params: params{Number, Number}, Returns: "double precision", WithinGroup: true,
			fold:    newPercentile,
			Doc:     "The value at a constant fraction from 0 to 1, interpolated; an array of fractions gives an array",
			Example: "percentile_cont(0.75) WITHIN GROUP (ORDER BY n)", Result: "3",
		},
		{
			Name: "percentile_cont", Params: params{Number, Interval}, Returns: "interval", WithinGroup: true,
			fold: newPercentile,
		},
		{
			Name: "percentile_disc", Params: params{Number, Any}, Returns: likeLast, WithinGroup: true,
			fold:    newPercentile,
			Doc:     "The first value whose position is at least the fraction",
			Example: "percentile_disc(0.5) WITHIN GROUP (ORDER BY name)", Result: "b",
		},
		{
			Name: "mode", Params: params{Any}, Returns: likeLast, WithinGroup: true,
			fold:    newMode,
			Doc:     "The most frequent value; of several, the first",
			Example: "mode() WITHIN GROUP (ORDER BY n % 2)", Result: "0",
		},
	}
}

func (c Call) isDescending() bool { return len(c.Order) > 0 && c.Order[0].Descending }

// moments are exact sums of values, squares and products, from which no rounding error builds up. As in PostgreSQL,
// y is the first argument and x the second.
type moments struct {
	y, yy, x, xx, xy exact.Decimal
	// recent has further terms of the sums, in their order. Adding to a Decimal for each row would allocate.
	recent         [5]exact.ProductSum
	floats, padded int64         // how many values are doubles, and how many are printed with their scale
	scales         map[int]int64 // the number of numerics of each scale
}

// sums moves the recent terms into the sums, and returns these.
func (m *moments) sums() [5]*exact.Decimal {
	sums := [...]*exact.Decimal{&m.y, &m.yy, &m.x, &m.xx, &m.xy}
	for i, sum := range sums {
		*sum = m.recent[i].MoveTo(*sum)
	}
	return sums
}

// settled returns the moments of a state with complete sums.
func settled(s *State) *moments {
	m := extend[moments](s)
	m.sums()
	return m
}

func (m *moments) size() int {
	const fixedBytes = 700
	return fixedBytes + 3*m.yy.Size() + 2*m.xx.Size()
}

func (m *moments) countScale(scale int, n int64) {
	if m.scales == nil {
		m.scales = map[int]int64{}
	}
	m.scales[scale] += n
	if m.scales[scale] == 0 {
		delete(m.scales, scale)
	}
}

// deviation returns n² times the covariance of the population, given the sums of a, of b and of their products.
func deviation(n, a, b, products exact.Decimal) exact.Decimal { return n.Mul(products).Sub(a.Mul(b)) }

// momentFold is what the aggregates with moments share.
type momentFold struct{}

func (momentFold) merge(into, from *State) {
	m := extend[moments](into)
	other := extend[moments](from)
	for i, sum := range m.sums() {
		*sum = sum.Add(*other.sums()[i])
	}
	m.floats += other.floats
	m.padded += other.padded
	for scale, n := range other.scales {
		m.countScale(scale, n)
	}
}

func (momentFold) encode(dst []byte, s *State) []byte {
	m := extend[moments](s)
	dst = appendInts(dst, s.count, m.floats, m.padded, int64(len(m.scales)))
	for _, scale := range slices.Sorted(maps.Keys(m.scales)) {
		dst = appendInts(dst, int64(scale), m.scales[scale])
	}
	for _, sum := range m.sums() {
		dst = appendDecimal(dst, sum.Trim())
	}
	return dst
}

func (momentFold) decode(r *reader, s *State) {
	m := extend[moments](s)
	s.count = r.int()
	m.floats = r.int()
	m.padded = r.int()
	for scales := r.int(); scales > 0 && r.err == nil; scales-- {
		m.countScale(int(r.int()), r.int())
	}
	for _, sum := range m.sums() {
		*sum = r.decimal()
	}
}

// variance is the variances and standard deviations.
type variance struct {
	momentFold
	sample, root bool
}

func (variance) add(s *State, args value.Row, step int64, _ Sets) {
	m := extend[moments](s)
	v := args[0]
	if y, fits := factorOf(v); fits {
		m.recent[0].Add(y, exact.IntFactor(1, 0), step < 0)
		m.recent[1].Add(y, y, step < 0)
	} else {
		y := decimalOf(v)
		signed := y.Mul(exact.FromInt(step))
		m.y = m.y.Add(signed)
		m.yy = m.yy.Add(signed.Mul(y))
	}
	switch v.Kind {
	case value.Double:
		m.floats += step
	case value.Numeric:
		m.countScale(v.Scale(), step)
		if v.IsPadded() {
			m.padded += step
		}
	}
}

// factorOf returns the exact value of a number, unless it has too many digits.
func factorOf(v value.Value) (_ exact.Factor, fits bool) {
	if v.Kind == value.Double {
		return exact.FloatFactor(v.Float()), true
	}
	n, fits := v.SmallUnscaled()
	return exact.IntFactor(n, v.Scale()), fits
}

func (f variance) result(s *State, _ Sets) (value.Value, error) {
	m := settled(s)
	n := exact.FromInt(s.count)
	divisor := n.Mul(n)
	if f.sample {
		divisor = divisor.Sub(n)
	}
	if divisor.Sign() == 0 {
		return value.Value{}, nil
	}
	dividend := deviation(n, m.y, m.y, m.yy)
	switch {
	case m.floats > 0 && f.root:
		return finite(math.Sqrt(dividend.FloatQuo(divisor)))
	case m.floats > 0:
		return finite(dividend.FloatQuo(divisor))
	case dividend.Sign() == 0:
		return numeric(exact.Decimal{}, false)
	}

	// The scale of the result depends on that of the squares that are present.
	largest := 0
	for scale := range m.scales {
		largest = max(largest, scale)
	}
	dividend = dividend.Round(2*largest, value.TowardZero)
	scale := dividend.QuoScale(divisor)
	result := dividend.Quo(divisor, scale, value.HalfAwayFromZero)
	if f.root {
		result = result.SqrtAt(scale)
	}
	return numeric(result, m.padded > 0)
}

// pairStatistic is an aggregate of two numbers, which it takes as doubles.
type pairStatistic struct {
	momentFold
	compute func(n exact.Decimal, m *moments) (value.Value, error)
}

func (pairStatistic) add(s *State, args value.Row, step int64, _ Sets) {
	y := exact.FloatFactor(args[0].Float())
	x := exact.FloatFactor(args[1].Float())
	one := exact.IntFactor(1, 0)
	m := extend[moments](s)
	for i, term := range [...][2]exact.Factor{{y, one}, {y, y}, {x, one}, {x, x}, {x, y}} {
		m.recent[i].Add(term[0], term[1], step < 0)
	}
}

func (f pairStatistic) result(s *State, _ Sets) (value.Value, error) {
	return f.compute(exact.FromInt(s.count), settled(s))
}

// ratio returns a / b as a double, or NULL if b is 0.
func ratio(a, b exact.Decimal) (value.Value, error) {
	if b.Sign() == 0 {
		return value.Value{}, nil
	}
	return finite(a.FloatQuo(b))
}

func sampleCovariance(n exact.Decimal, m *moments) (value.Value, error) {
	return ratio(deviation(n, m.x, m.y, m.xy), n.Mul(n).Sub(n))
}

func populationCovariance(n exact.Decimal, m *moments) (value.Value, error) {
	return ratio(deviation(n, m.x, m.y, m.xy), n.Mul(n))
}

func correlation(n exact.Decimal, m *moments) (value.Value, error) {
	both := deviation(n, m.x, m.y, m.xy)
	square, err := ratio(both.Mul(both), deviation(n, m.x, m.x, m.xx).Mul(deviation(n, m.y, m.y, m.yy)))
	if square.IsNull() {
		return square, err
	}
	return value.Float(float64(both.Sign()) * math.Sqrt(square.Float())), nil
}

func slope(n exact.Decimal, m *moments) (value.Value, error) {
	return ratio(deviation(n, m.x, m.y, m.xy), deviation(n, m.x, m.x, m.xx))
}

func intercept(n exact.Decimal, m *moments) (value.Value, error) {
	return ratio(m.y.Mul(m.xx).Sub(m.x.Mul(m.xy)), deviation(n, m.x, m.x, m.xx))
}

// percentile keeps the values up to the percentile in one set and the later ones in another, each ordered so that
// its first member is at the border. A change moves about one value across the border, however many there are.
type percentile struct{ continuous, descending bool }

// The sets of a percentile.
const (
	earlier = iota
	later
)

// border has the size and the first value of both sets.
type border struct {
	fraction float64
	counts   [2]int64
	firsts   [2]value.Value
}

func (b *border) size() int {
	const fixedBytes = 96
	return fixedBytes + len(b.firsts[earlier].S) + len(b.firsts[later].S)
}

func newPercentile(c Call) fold {
	f := percentile{continuous: c.Name == "percentile_cont", descending: c.isDescending()}
	if c.collects() {
		return &collectedPercentile{ranked: &rankedValues{percentile: f, fractions: make([]float64, 1)}}
	}
	return f
}

// member returns the key of a value in a set. The stored form makes equal values of different kinds distinct.
func (f percentile) member(set int, v value.Value) []byte {
	member := value.Append(value.AppendSortKey(nil, v, f.descending, false), v)
	if set == earlier {
		for i := range member {
			member[i] = ^member[i]
		}
	}
	return member
}

func (f percentile) update(b *border, set int, v value.Value, step int64, sets Sets) {
	member := f.member(set, v)
	sets.Update(set, member, value.Append(nil, v), step < 0)
	b.counts[set] += step
	switch {
	case b.counts[set] == 0:
		b.firsts[set] = value.Value{}
	case step < 0 && bytes.Equal(member, f.member(set, b.firsts[set])):
		b.firsts[set] = firstValue(sets, set, member)
	case step > 0 && (b.counts[set] == 1 || bytes.Compare(member, f.member(set, b.firsts[set])) < 0):
		b.firsts[set] = v.Clone()
	}
}

func (f percentile) add(s *State, args value.Row, step int64, sets Sets) {
	b := extend[border](s)
	b.fraction = args[0].Float()
	v := args[1]
	set := later
	if b.counts[earlier] > 0 && bytes.Compare(f.member(later, v), f.member(later, b.firsts[earlier])) <= 0 {
		set = earlier
	}
	f.update(b, set, v, step, sets)

	want := f.position(b.fraction, s.count)
	for b.counts[earlier] != want {
		from := earlier
		to := later
		if b.counts[earlier] < want {
			from, to = to, from
		}
		moved := b.firsts[from]
		f.update(b, from, moved, -1, sets)
		f.update(b, to, moved, 1, sets)
	}
}

// position returns the place, from 1, of the last of count values that is not after the percentile.
func (f percentile) position(fraction float64, count int64) int64 {
	position := math.Ceil(fraction * float64(count))
	if f.continuous {
		position = math.Floor(fraction*float64(count-1)) + 1
	}
	return min(max(int64(position), 1), max(count, 0))
}

func (f percentile) result(s *State, _ Sets) (value.Value, error) {
	b := extend[border](s)
	return f.between(b.firsts[earlier], b.firsts[later], b.fraction, s.count)
}

// between returns the percentile, given the value at its position and the next value.
func (f percentile) between(low, high value.Value, fraction float64, count int64) (value.Value, error) {
	if !f.continuous {
		return low, nil
	}
	if low.IsNumber() {
		low = value.Float(low.Float())
	}
	_, share := math.Modf(fraction * float64(count-1))
	if share == 0 {
		return low, nil
	}
	distance, err := value.Arithmetic('-', high, low)
	if err == nil {
		distance, err = value.Arithmetic('*', distance, value.Float(share))
	}
	if err != nil {
		return value.Value{}, err
	}
	return value.Arithmetic('+', low, distance)
}

func (percentile) encode(dst []byte, s *State) []byte {
	b := extend[border](s)
	dst = appendInts(dst, floatBits(b.fraction), b.counts[earlier], b.counts[later])
	return value.RowCodec{}.Append(dst, b.firsts[:])
}

func (percentile) decode(r *reader, s *State) {
	b := &border{
		fraction: r.float(),
		counts:   [2]int64{r.int(), r.int()},
		firsts:   [2]value.Value{r.value().Clone(), r.value().Clone()},
	}
	s.count = b.counts[earlier] + b.counts[later]
	s.more = b
}

// mode keeps the frequency of each value in one set, and the values by falling frequency in another.
// State.extreme is the first of those, and State.ints.Low its frequency.
type mode struct{ descending bool }

func newMode(c Call) fold {
	if c.collects() {
		return &collectedMode{descending: c.isDescending()}
	}
	return mode{descending: c.isDescending()}
}

// The sets of a mode.
const (
	frequencies = iota
	byFrequency
)

func (f mode) rank(frequency int64, v value.Value) []byte {
	return value.AppendSortKey(binary.BigEndian.AppendUint64(nil, ^uint64(frequency)), v, f.descending, false)
}

func (f mode) add(s *State, args value.Row, step int64, sets Sets) {
	v := args[0]
	member := value.AppendSortKey(nil, v, false, false)
	// A payload cannot be changed, so both entries are removed and added again.
	var frequency int64
	if stored, found := sets.Update(frequencies, member, nil, true); found {
		r := reader{data: stored}
		frequency = r.int()
		sets.Update(byFrequency, f.rank(frequency, v), nil, true)
	}
	frequency += step
	if frequency > 0 {
		payload := appendInts(nil, frequency)
		sets.Update(frequencies, member, payload, false)
		sets.Update(byFrequency, f.rank(frequency, v), value.Append(payload, v), false)
	}

	best := f.rank(s.ints.Low, s.extreme)
	switch {
	case bytes.Compare(f.rank(frequency, v), best) < 0:
		s.extreme = v.Clone()
		s.ints.Low = frequency
	case step < 0 && equal(v, s.extreme):
		s.extreme = value.Value{}
		s.ints.Low = 0
		sets.Scan(byFrequency, best, func(_ int64, payload string) bool {
			r := reader{data: payload}
			s.ints.Low = r.int()
			s.extreme = r.value().Clone()
			return false
		})
	}
}

func (mode) result(s *State, _ Sets) (value.Value, error) { return s.extreme, nil }

func (mode) encode(dst []byte, s *State) []byte {
	return value.Append(appendInts(dst, s.count, s.ints.Low), s.extreme)
}

func (mode) decode(r *reader, s *State) {
	s.count = r.int()
	s.ints.Low = r.int()
	s.extreme = r.value().Clone()
}
