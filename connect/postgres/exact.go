package postgres

import (
	"bytes"

	"ottla.dev/ottla/connect/exactvalue"
)

// Debezium's types drop a part of some values: B'0010' becomes the number 2, and 12.50 in a numeric without a scale
// becomes 12.5. This file recognizes such values, so that their records get PostgreSQL's text as the exact value.
// table.replacement does the same for the values that a decoder rejects.

// loss is how much of a value its field lacks.
type loss int8

const (
	noLoss   loss = iota
	formLoss      // the field has the same quantity
	valueLoss
)

// A lossTest gets the text of a value that its decoder has accepted.
type lossTest func(text []byte) loss

// lossTest returns nil for a type whose field holds all values, or loses only what the user's settings ask for.
func (m typeMapper) lossTest(typ *dataType, typmod int) lossTest {
	typ, typmod = typ.resolve(typmod)
	switch {
	case typ.element != nil:
		return arrayLoss(m.lossTest(typ.element, typmod))
	case !typ.builtin:
	case typ.name == "numeric" && typmod < 0 && m.decimals == "precise" && !m.verbatim:
		return numericLoss
	case typ.name == "varbit" && typmod != 1 && !m.verbatim:
		return varbitLoss(typmod)
	case typ.name == "timetz":
		return m.timetzLoss
	case typ.name == "interval" && m.keepsMonths:
		return intervalLoss
	}
	return nil
}

// withExactValues returns a decoder whose result has the text too, if the field lacks a part of it.
func (test lossTest) withExactValues(decode decoder) decoder {
	if test == nil {
		return decode
	}
	return func(text []byte) (any, error) {
		value, err := decode(text)
		if err != nil {
			return value, err
		}
		if lost := test(text); lost != noLoss {
			value = exactvalue.Value{StandIn: value, Text: string(text), Equivalent: lost == formLoss}
		}
		return value, nil
	}
}

func formLossIf(lost bool) loss {
	if lost {
		return formLoss
	}
	return noLoss
}

func numericLoss(text []byte) loss {
	return formLossIf(bytes.HasSuffix(text, []byte("0")) && bytes.IndexByte(text, '.') >= 0)
}

// varbitLoss finds the bit strings whose length a number does not show. Readers fill a number up to the limit of its
// column, which is -1 if there is none.
func varbitLoss(limit int) lossTest {
	return func(text []byte) loss {
		if !bytes.HasPrefix(text, []byte("1")) || len(text) < limit {
			return valueLoss
		}
		return noLoss
	}
}

func (m typeMapper) timetzLoss(text []byte) loss {
	offset := text[max(0, bytes.LastIndexAny(text, "+-")):]
	switch {
	case bytes.HasPrefix(text, []byte("24")): // the field has the hour 0
		return valueLoss
	case m.verbatim: // see keepingOffset
		return formLossIf(len(offset) > len("+05:30"))
	}
	return formLossIf(string(offset) != "+00")
}

// intervalLoss finds the intervals that microseconds leave ambiguous. 1 day equals 24 hours, but gives another result
// if it is added across a change of daylight saving time.
func intervalLoss(text []byte) loss {
	v, _ := parseInterval(text) // the decoder has accepted it
	return formLossIf(v.days != 0 || max(v.micros, -v.micros) >= microsPerDay)
}

func arrayLoss(ofElement lossTest) lossTest {
	if ofElement == nil {
		return nil
	}
	return func(text []byte) (lost loss) {
		_, _ = parseArray(text, ',', func(element []byte) (any, error) { // the decoder has accepted it
			lost = max(lost, ofElement(element))
			return nil, nil
		}, true)
		return lost
	}
}
