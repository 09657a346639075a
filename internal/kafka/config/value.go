package config

import (
	"errors"
	"math"
	"strconv"
	"strings"
)

// value is a parsed property value. The property's type determines which fields are valid.
type value struct {
	text string   // as set, with surrounding whitespace trimmed
	null bool     // not set and without a default
	num  int64    // Int, Short, Long; Boolean as 0 or 1
	real float64  // Double
	list []string // List; never modified after parsing
}

// number returns a numeric value of any type as a float64.
func (v value) number() float64 {
	if v.num != 0 {
		return float64(v.num)
	}
	return v.real
}

// parseValue parses text as Kafka does: it trims surrounding whitespace and splits a list at
// commas.
func parseValue(t Type, text string) (value, error) {
	v := value{text: strings.TrimSpace(text)}
	var err error
	switch t {
	case Boolean:
		switch {
		case strings.EqualFold(v.text, "true"):
			v.num = 1
		case !strings.EqualFold(v.text, "false"):
			err = errors.New("must be true or false")
		}
	case Int:
		v.num, err = parseInt(v.text, 32)
	case Short:
		v.num, err = parseInt(v.text, 16)
	case Long:
		v.num, err = parseInt(v.text, 64)
	case Double:
		v.real, err = parseDouble(v.text)
	case List:
		v.list = splitList(v.text)
	}
	return v, err
}

func parseInt(s string, bits int) (int64, error) {
	n, err := strconv.ParseInt(s, 10, bits)
	if err != nil {
		limit := int64(math.MaxInt64) >> (64 - bits)
		return 0, errors.New(
			"must be an integer from " + strconv.FormatInt(-limit-1, 10) + " to " + strconv.FormatInt(limit, 10))
	}
	return n, nil
}

func parseDouble(s string) (float64, error) {
	f, err := strconv.ParseFloat(s, 64)
	if err != nil || math.IsNaN(f) || strings.Contains(s, "_") {
		return 0, errors.New("must be a number")
	}
	return f, nil
}

// splitList splits s at commas, trims each element and drops duplicates. "" is the empty list.
func splitList(s string) []string {
	if s == "" {
		return nil
	}
	var list []string
	seen := make(map[string]bool)
	for e := range strings.SplitSeq(s, ",") {
		if e = strings.TrimSpace(e); !seen[e] {
			seen[e] = true
			list = append(list, e)
		}
	}
	return list
}

// canonical formats the parsed value as Java would, which is how DescribeConfigs shows it.
func (v value) canonical(t Type) string {
	switch t {
	case Boolean:
		return strconv.FormatBool(v.num != 0)
	case Int, Short, Long:
		return strconv.FormatInt(v.num, 10)
	case Double:
		return javaDouble(v.real)
	case List:
		return strings.Join(v.list, ",")
	default:
		return v.text
	}
}

// javaDouble formats f like Java's Double.toString: always with a decimal point, and with an
// exponent below 1e-3 and from 1e7 up.
func javaDouble(f float64) string {
	if a := math.Abs(f); a != 0 && (a < 1e-3 || a >= 1e7) {
		s := strconv.FormatFloat(f, 'E', -1, 64)
		mantissa, exponent, ok := strings.Cut(s, "E")
		if !ok {
			return s // infinite
		}
		if !strings.Contains(mantissa, ".") {
			mantissa += ".0"
		}
		exponent = strings.TrimPrefix(exponent, "+")
		sign := ""
		if strings.HasPrefix(exponent, "-") {
			sign = "-"
			exponent = exponent[1:]
		}
		return mantissa + "E" + sign + strings.TrimLeft(exponent, "0")
	}
	s := strconv.FormatFloat(f, 'f', -1, 64)
	if !strings.Contains(s, ".") {
		s += ".0"
	}
	return s
}
