package value

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"
)

func TestShortNumbersAgreeWithParseNumber(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	digits := func() string { return strconv.FormatUint(r.Uint64()>>r.IntN(65), 10) }
	for range 100_000 {
		text := []string{"", "-"}[r.IntN(2)] + digits() + []string{"", "." + digits(), ".0" + digits(), "e1"}[r.IntN(4)]
		want, _ := ParseNumber(text)
		if got := fromJSON(text); got != want {
			t.Fatalf("%s: got %+v, want %+v", text, got, want)
		}
	}
}

func TestShortDecimalsAgreeWithStrconv(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	for range 100_000 {
		f := float64(r.Int64()>>r.IntN(64)) / math.Pow10(r.IntN(7)) * float64(1-2*r.IntN(2))
		short, ok := shortDecimal(Float(f))
		if got, want := string(AppendText(nil, short)), strconv.FormatFloat(f, 'f', -1, 64); ok && got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
	}
}

func TestShortNumericsAgreeWithLongOnes(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	random := func() Value { return Decimal(r.Int64()>>r.IntN(64)*int64(1-2*r.IntN(2)), r.IntN(7)) }
	for range 50_000 {
		a := random()
		b := random()
		want, _ := ParseNumeric(strconv.FormatFloat(a.Float(), 'g', doubleDigits, 64))
		if got := ToNumeric(Float(a.Float())); got != want.WithPadding(false) {
			t.Fatalf("%+v as a double: got %+v, want %+v", a, got, want)
		}
		if b.N == 0 {
			continue
		}
		got, _ := decimalQuotient(a, b)
		if want, _ = fromLarge(a.large().Quo(b.large(), got.Scale(), HalfAwayFromZero)); got != want {
			t.Fatalf("%+v / %+v: got %+v, want %+v", a, b, got, want)
		}
	}
}

func TestUsualTimesAgreeWithTheScanner(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	oneOf := func(all ...string) string { return all[r.IntN(len(all))] }
	usual := 0
	for range 200_000 {
		text := fmt.Sprintf("%04d-%02d-%02d", r.IntN(100)*100+r.IntN(2)*r.IntN(100), r.IntN(14), r.IntN(33))
		if r.IntN(5) > 0 {
			text += fmt.Sprintf("%s%02d:%02d:%02d", oneOf("T", " "), r.IntN(26), r.IntN(62), r.IntN(62)) +
				oneOf("", ".", ".5", ".123456", ".1234565") + oneOf("", "Z", "+02:00", "-15:59", "+16:00", "+02")
		}
		if r.IntN(4) == 0 {
			at := r.IntN(len(text))
			text = text[:at] + oneOf("", "x"+text[at+1:])
		}
		wall, offset, ok := usualTime(text)
		if !ok {
			continue
		}
		usual++
		midnight, clock, _, _ := parseWallTime(text)
		want, err := parseTime(text)
		if err != nil || wall-offset != want.UnixMicro() || wall != midnight.Add(clock).UnixMicro() {
			t.Fatalf("%s: got %d and %d, want %v, %v", text, wall, offset, want, err)
		}
	}
	if usual < 10_000 {
		t.Errorf("only %d texts had the usual form", usual)
	}
}

func TestTimesAreWrittenAsByPackageTime(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	for range 20_000 {
		unit := int64(math.Pow10(r.IntN(7)))
		v := TimeMicros((minTime+r.Int64N(maxTime-minTime))*microsPerMilli/unit*unit + r.Int64N(2)*unit)
		layout := "2006-01-02T15:04:05.000Z"
		if v.extra != 0 {
			layout = "2006-01-02T15:04:05.000000Z"
		}
		got := string(AppendTimestamp(AppendText(nil, v), v, nil))
		if want := v.Time().Format(layout) + v.Time().Format(time.DateTime+".999999"); got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
	}
}
