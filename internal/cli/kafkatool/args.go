package kafkatool

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// args is a parsed command line.
type args struct {
	options map[string][]string // by an option's first name; an option without a value has ""
	order   []occurrence        // the options as they were given
	words   []string            // the positional arguments
	invalid error               // the first value that an accessor could not parse
}

type occurrence struct{ name, value string }

// option is one entry of a specification.
type option struct {
	names []string
	value byte // '=' if a value is required, '?' if it is optional, 0 if there is none
}

func parseSpec(spec string) (options []option) {
	for _, word := range strings.Fields(spec) {
		names := strings.TrimRight(word, "=?")
		o := option{names: strings.Split(names, "|")}
		if len(names) < len(word) {
			o.value = word[len(names)]
		}
		options = append(options, o)
	}
	return options
}

// parseArgs parses a command line as Kafka's tools do: an option has one or two dashes, may be
// abbreviated, and has its value after = or in the next word. spec lists the options, separated by
// spaces: names joined by |, then = if a value is required or ? if it is optional.
func parseArgs(spec string, words []string) (args, error) {
	a := args{options: make(map[string][]string)}
	options := parseSpec(spec)
	for i := 0; i < len(words); i++ {
		if !strings.HasPrefix(words[i], "-") {
			a.words = append(a.words, words[i])
			continue
		}
		name, value, inline := strings.Cut(strings.TrimLeft(words[i], "-"), "=")
		o, err := findOption(options, name)
		if err != nil {
			return a, err
		}
		switch more := i+1 < len(words); {
		case inline && o.value == 0:
			return a, fmt.Errorf("option --%s takes no argument", name)
		case inline:
		case o.value == '=' && !more:
			return a, fmt.Errorf("option --%s requires an argument", name)
		case o.value == '=', o.value == '?' && more && !strings.HasPrefix(words[i+1], "-"):
			i++
			value = words[i]
		}
		a.options[o.names[0]] = append(a.options[o.names[0]], value)
		a.order = append(a.order, occurrence{o.names[0], value})
	}
	return a, nil
}

func findOption(options []option, name string) (option, error) {
	var matches []option
	for _, o := range options {
		if slices.Contains(o.names, name) {
			return o, nil
		}
		if len(name) > 1 && slices.ContainsFunc(o.names, func(n string) bool { return strings.HasPrefix(n, name) }) {
			matches = append(matches, o)
		}
	}
	switch {
	case len(matches) == 1:
		return matches[0], nil
	case len(matches) > 1:
		return option{}, fmt.Errorf("option --%s is ambiguous: it matches --%s and --%s",
			name, matches[0].names[0], matches[1].names[0])
	case name == "zookeeper":
		return option{}, errors.New("--zookeeper is not a recognized option, as in Kafka 4; use --bootstrap-server")
	}
	return option{}, fmt.Errorf(
		"--%s is not a recognized option, or is not supported by Ottla's version of this tool; --help lists the options",
		name)
}

func describeOptions(spec string) string {
	var text strings.Builder
	for _, o := range parseSpec(spec) {
		names := slices.Clone(o.names)
		for i, name := range names {
			names[i] = "--"[:min(2, len(name))] + name
		}
		fmt.Fprintf(&text, "  %s%s\n", strings.Join(names, ", "),
			map[byte]string{'=': " VALUE", '?': " [VALUE]"}[o.value])
	}
	return text.String()
}

func (a *args) has(name string) bool { return a.options[name] != nil }

func (a *args) all(name string) []string { return a.options[name] }

// get returns the last value of an option, or "".
func (a *args) get(name string) string {
	if values := a.options[name]; len(values) > 0 {
		return values[len(values)-1]
	}
	return ""
}

// number returns the value of an option as an integer of a number of bits, or fallback if the option
// is absent. check reports an invalid value.
func (a *args) number(name string, bits int, fallback int64) int64 {
	if !a.has(name) {
		return fallback
	}
	n, err := strconv.ParseInt(strings.TrimSpace(a.get(name)), 10, bits)
	if err != nil && a.invalid == nil {
		a.invalid = fmt.Errorf("invalid --%s %q: expected an integer", name, a.get(name))
	}
	return n
}

func (a *args) check() error { return a.invalid }

// oneOf returns the one of the options that is present.
func (a *args) oneOf(names ...string) (string, error) {
	present := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !a.has(name) })
	if len(present) != 1 {
		return "", fmt.Errorf("command must include exactly one of --%s", strings.Join(names, ", --"))
	}
	return present[0], nil
}

// subcommand returns the only positional argument, which must be one of names.
func (a *args) subcommand(names ...string) (string, error) {
	if len(a.words) != 1 || !slices.Contains(names, a.words[0]) {
		return "", fmt.Errorf("expected exactly one of the supported commands: %s", strings.Join(names, ", "))
	}
	return a.words[0], nil
}

// pairs adds the key=value values of an option to props. Spaces in a value are kept.
func (a *args) pairs(name string, props map[string]string) error {
	for _, pair := range a.all(name) {
		key, value, ok := strings.Cut(pair, "=")
		if !ok {
			return fmt.Errorf("invalid --%s: expected key=value", name)
		}
		props[strings.TrimSpace(key)] = value
	}
	return nil
}

// splitList splits a list at commas, and drops spaces and empty elements.
func splitList(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ' ' })
}
