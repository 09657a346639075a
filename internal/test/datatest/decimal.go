package datatest

import (
	"fmt"
	"math/big"
	"math/rand/v2"
	"strings"
	"testing"
)

// plainText returns unscaled × 10^-scale with all digits of its scale, and without an exponent.
func plainText(unscaled *big.Int, scale int) string {
	return rational(fmt.Sprintf("%ve%d", unscaled, -scale)).FloatString(max(scale, 0))
}

func rational(text string) *big.Rat {
	x, _ := new(big.Rat).SetString(text)
	return x
}

func randomScale(r *rand.Rand) int { return r.IntN(1 + 60>>r.IntN(4)) }

// ParsesDecimals checks the text of decimals. reprint parses one, and prints it with its scale and without an exponent.
func ParsesDecimals(t *testing.T, reprint func(text string) (plain string, ok bool)) {
	t.Helper()
	for text, want := range map[string]string{
		"0": "0", "-0": "0", "-0.00": "0.00", "0e5": "0", "007": "7", "+7": "7", "5.": "5", ".5": "0.5", "-.5": "-0.5",
		"-0.050": "-0.050", "12345.67": "12345.67", "1.5e3": "1500", "1.50E+1": "15.0", "-15e-4": "-0.0015",
		"1.e1": "10", "1e007": "10000000",
		"999999999999999999":          "999999999999999999",
		"9999999999999999999":         "9999999999999999999",
		"-922337203685477580.8":       "-922337203685477580.8",
		"922337203685477580.8":        "922337203685477580.8",
		"0000000000000000000000001.0": "1.0",
		"-0.0000000000000000000001":   "-0.0000000000000000000001",
	} {
		if got, ok := reprint(text); !ok || got != want {
			t.Errorf("%q is read as %q, %v; want %s", text, got, ok, want)
		}
	}
	for _, text := range []string{
		"", ".", "-", "+", "-.", "--1", "+-1", "1-", ".-5", ".+5", "1.-5", "1..", "1.2.3", "e1", ".e1", "1e", "1e+",
		"1e1.5", "1e1e1", " 1", "1 ", "1,5", "1_000", "1e1_0", "0x10", "1/2", "NaN", "Infinity", "١", "1e999999999",
		"1e-9223372036854775808",
	} {
		if got, ok := reprint(text); ok {
			t.Errorf("%q is read as %.40s, want an error", text, got)
		}
	}

	r := newRandom()
	for range randomCases {
		n := randomInteger(r)
		scale := randomScale(r)
		text := plainText(n, scale)
		if r.IntN(2) == 0 {
			exponent := r.IntN(61) - 30
			text += fmt.Sprint("e", exponent)
			scale -= exponent
		}
		if got, ok := reprint(text); !ok || got != plainText(n, scale) {
			t.Fatalf("%q is read as %q, %v; want %s", text, got, ok, plainText(n, scale))
		}
	}
}

// PrintsDecimals checks the text of decimals whose scale is at least 0.
func PrintsDecimals(t *testing.T, text func(unscaled *big.Int, scale int) string) {
	t.Helper()
	r := newRandom()
	for _, c := range encodedIntegers() {
		for _, scale := range []int{0, len(strings.TrimPrefix(c.n.String(), "-")), randomScale(r)} {
			if got, want := text(c.n, scale), plainText(c.n, scale); got != want {
				t.Fatalf("%v with scale %d is printed as %s, want %s", c.n, scale, got, want)
			}
		}
	}
}

// Rounding names a way to round of package exact.
type Rounding int

// The ways to round.
const (
	HalfAwayFromZero Rounding = iota
	TowardZero
	Down
	Up
)

func (mode Rounding) toInteger(x *big.Rat) *big.Int {
	switch {
	case mode == Down:
		return new(big.Int).Div(x.Num(), x.Denom())
	case mode == Up:
		n := Down.toInteger(new(big.Rat).Neg(x))
		return n.Neg(n)
	case mode == HalfAwayFromZero:
		x = new(big.Rat).Add(x, big.NewRat(int64(x.Sign()), 2))
	}
	return new(big.Int).Quo(x.Num(), x.Denom())
}

// RoundsDecimals checks a change of the scale, which may become negative. The numbers are text without an exponent.
func RoundsDecimals(t *testing.T, mode Rounding, round func(text string, scale int) string) {
	t.Helper()
	check := func(text string, scale int, want string) {
		t.Helper()
		if got := round(text, scale); got != want {
			t.Fatalf("%s at scale %d is %s, want %s", text, scale, got, want)
		}
	}
	for _, c := range []struct {
		text  string
		scale int
		want  [Up + 1]string
	}{
		{"2.5", 0, [...]string{"3", "2", "2", "3"}},
		{"-2.5", 0, [...]string{"-3", "-2", "-3", "-2"}},
		{"-0.049", 1, [...]string{"0.0", "0.0", "-0.1", "0.0"}},
		{"9.995", 2, [...]string{"10.00", "9.99", "9.99", "10.00"}},
		{"-1250", -2, [...]string{"-1300", "-1200", "-1300", "-1200"}},
		{"1.5", 3, [...]string{"1.500", "1.500", "1.500", "1.500"}},
	} {
		check(c.text, c.scale, c.want[mode])
	}

	r := newRandom()
	for range randomCases {
		text := plainText(randomInteger(r), randomScale(r))
		scale := randomScale(r) - 3
		check(text, scale, plainText(mode.toInteger(rational(fmt.Sprint(text, "e", scale))), scale))
	}
}
