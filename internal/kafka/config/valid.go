package config

import (
	"fmt"
	"math"
	"net"
	"slices"
	"strconv"
	"strings"
)

// Validator is the range of a property's values, read from the table's notation.
// The zero Validator allows everything.
type Validator struct {
	kind     validKind
	min, max float64  // bounds of a numeric property; float64 is exact for all bounds in the tables (≤ 2^53)
	also     []string // individual values of a numeric property that are allowed outside min..max
	words    []string // oneOf, anyCase: the valid values; list: the valid elements, nil for any
	filled   bool     // a list property must have at least one element
}

type validKind int8

const (
	anything validKind = iota
	numbers
	oneOf
	anyCase
	nonEmpty
	list
	voters     // id@host:port, each id once
	servers    // host:port
	replicas   // partition:broker, or one *
	counts     // address:count
	denials    // serial or host@time
	deadletter // a topic name that is not internal
	reset      // share.auto.offset.reset, see parseReset
)

// String describes the valid values for the documentation. It returns "" if any value is valid.
func (v Validator) String() string {
	switch v.kind {
	case anything:
		return ""
	case numbers:
		s := number(v.min) + " or more"
		if !math.IsInf(v.max, 1) {
			s = number(v.min) + " to " + number(v.max)
		}
		if len(v.also) > 0 {
			s += ", or " + strings.Join(v.also, ", ")
		}
		return s
	case oneOf:
		return strings.Join(v.words, ", ")
	case anyCase:
		return strings.Join(v.words, ", ") + " (case-insensitive)"
	case nonEmpty:
		return "not empty"
	case voters:
		return "id@host:port, …"
	case servers:
		return "host:port, …"
	case replicas:
		return "partition:broker, … or *"
	case counts:
		return "address:count, …"
	case denials:
		return "serial number or host@time, …"
	case deadletter:
		return "does not start with __"
	case reset:
		return "earliest, latest, by_duration:PnDTnHnMn.nS"
	}
	switch {
	case v.words != nil && v.filled:
		return "one or more of " + strings.Join(v.words, ", ")
	case v.words != nil:
		return "any of " + strings.Join(v.words, ", ")
	case v.filled:
		return "at least one"
	}
	return ""
}

// parseValidator parses a range of valid values in the notation of the property tables (see
// properties.txt).
func parseValidator(s string) (Validator, error) {
	var v Validator
	switch {
	case s == "-":
	case s == "nonempty":
		v.kind = nonEmpty
	case s == "voters":
		v.kind = voters
	case s == "servers":
		v.kind = servers
	case s == "replicas":
		v.kind = replicas
	case s == "counts":
		v.kind = counts
	case s == "denials":
		v.kind = denials
	case s == "deadletter":
		v.kind = deadletter
	case s == "reset":
		v.kind = reset
	case strings.HasPrefix(s, "list"):
		v.kind = list
		s, v.filled = strings.CutPrefix(s[len("list"):], "+")
		if s != "" {
			v.words = words(s)
		}
	case strings.HasPrefix(s, "{i:"):
		v.kind = anyCase
		v.words = words("{" + s[len("{i:"):])
	case strings.HasPrefix(s, "{"):
		v.kind = oneOf
		v.words = words(s)
	default:
		return v, v.parseNumbers(s)
	}
	return v, nil
}

func words(braced string) []string { return strings.Split(strings.Trim(braced, "{}"), ",") }

func (v *Validator) parseNumbers(s string) error {
	parts := strings.Split(s, "|")
	low, high, ok := strings.Cut(parts[0], "..")
	if !ok {
		return fmt.Errorf("unknown range %q", s)
	}
	v.kind = numbers
	v.max = math.Inf(1)
	v.also = parts[1:]
	var err error
	if v.min, err = strconv.ParseFloat(low, 64); err == nil && high != "" {
		v.max, err = strconv.ParseFloat(high, 64)
	}
	return err
}

// check returns a description of why got is invalid, or "" if it is valid.
func (v Validator) check(got value) string {
	switch v.kind {
	case numbers:
		n := got.number()
		if (n < v.min || n > v.max) && !slices.Contains(v.also, got.text) {
			return "must be " + v.String()
		}
	case oneOf:
		if !slices.Contains(v.words, got.text) {
			return "must be one of: " + v.String()
		}
	case anyCase:
		if !slices.ContainsFunc(v.words, func(w string) bool { return strings.EqualFold(w, got.text) }) {
			return "must be one of: " + v.String()
		}
	case nonEmpty:
		if got.text == "" {
			return "must not be empty; remove the property instead"
		}
	case counts:
		_, err := parseCounts(got.text)
		return text(err)
	case denials:
		_, err := parseDenials(got.list)
		return text(err)
	case deadletter:
		if strings.HasPrefix(got.text, "__") {
			return "must not start with __, which is reserved for internal topics"
		}
	case reset:
		_, err := parseReset(got.text)
		return text(err)
	case list, voters, servers, replicas:
		return v.checkList(got.list)
	}
	return ""
}

// reply returns Apache Kafka's message for a value that check rejected, or "" if Kafka has no
// specific message.
func (v Validator) reply(got value) string {
	switch {
	case v.kind == oneOf,
		v.words != nil &&
			slices.ContainsFunc(got.list, func(e string) bool { return e != "" && !slices.Contains(v.words, e) }):
		return "String must be one of: " + strings.Join(v.words, ", ")
	case v.kind != numbers || len(v.also) > 0:
		return ""
	case got.number() < v.min:
		return "Value must be at least " + number(v.min)
	}
	return "Value must be no more than " + number(v.max)
}

func (v Validator) checkList(got []string) string {
	if v.filled && len(got) == 0 {
		return "must contain at least one element"
	}
	for _, e := range got {
		switch {
		case e == "":
			return "an element of the list is empty"
		case v.words != nil && !slices.Contains(v.words, e):
			return fmt.Sprintf("invalid element %s; valid values: %s", e, strings.Join(v.words, ", "))
		}
	}
	switch v.kind {
	case voters:
		_, err := parseVoters(got)
		return text(err)
	case servers:
		for _, e := range got {
			if _, _, err := splitHostPort(e); err != nil {
				return text(err)
			}
		}
	case replicas:
		return checkReplicas(got)
	}
	return ""
}

func text(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// checkReplicas checks a list of throttled replicas: "*" alone or partition:broker.
func checkReplicas(got []string) string {
	if len(got) == 1 && got[0] == "*" {
		return ""
	}
	for _, e := range got {
		p, b, ok := strings.Cut(e, ":")
		if !ok || !digits(p) || !digits(b) {
			return fmt.Sprintf("invalid entry %s: expected partition:broker", e)
		}
	}
	return ""
}

func digits(s string) bool {
	_, err := strconv.ParseUint(s, 10, 31)
	return err == nil
}

// splitHostPort parses host:port. It requires a host and a non-zero port.
func splitHostPort(s string) (host string, port int, err error) {
	host, p, err := net.SplitHostPort(s)
	if err != nil {
		return "", 0, fmt.Errorf("invalid address %s: expected host:port", s)
	}
	port, err = strconv.Atoi(p)
	if err != nil || port < 1 || port > 65535 || host == "" {
		return "", 0, fmt.Errorf("invalid address %s: expected a host and a port from 1 to 65535", s)
	}
	return host, port, nil
}

func number(f float64) string { return strconv.FormatFloat(f, 'f', -1, 64) }
