package cdc

import (
	"regexp"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/text/java"
)

// This file implements include and exclude lists, such as table.include.list. As in Debezium, their entries are Java
// regular expressions that must match the whole name: public.order does not select public.orders.

// Patterns are regular expressions that match whole names, ignoring case.
type Patterns []*regexp.Regexp

// ParsePatterns parses a comma-separated list. A comma that is escaped or inside brackets, as in t_\d{1,3}, is part of
// its expression.
func ParsePatterns(list string) (patterns Patterns, err error) {
	var expressions []string
	depth := 0
	start := 0
	for i := 0; i < len(list); i++ {
		switch list[i] {
		case '\\':
			i++
		case '(', '[', '{':
			depth++
		case ')', ']', '}':
			depth--
		case ',':
			if depth <= 0 {
				expressions = append(expressions, list[start:i])
				start = i + 1
			}
		}
	}
	for _, expr := range append(expressions, list[start:]) {
		if expr = strings.TrimSpace(expr); expr == "" {
			continue
		}
		re, err := java.Pattern("(?i)" + expr)
		if err != nil {
			return nil, err
		}
		patterns = append(patterns, re)
	}
	return patterns, nil
}

// CheckPatterns is the connect.Property.Check of a list of patterns.
func CheckPatterns(list string) error {
	_, err := ParsePatterns(list)
	return err
}

// Index returns the position of the first pattern that matches, or -1.
func (p Patterns) Index(name string) int {
	return slices.IndexFunc(p, func(re *regexp.Regexp) bool { return re.MatchString(name) })
}

// Match reports whether a pattern matches.
func (p Patterns) Match(name string) bool { return p.Index(name) >= 0 }

// Filter selects names. The zero value selects all.
type Filter struct{ Include, Exclude Patterns }

// NewFilter reads the properties KIND.include.list and KIND.exclude.list.
func NewFilter(cfg connect.Config, kind string) (f Filter, problems []connect.Problem) {
	f.Include = checked(cfg.String(kind + ".include.list"))
	f.Exclude = checked(cfg.String(kind + ".exclude.list"))
	if f.Include != nil && f.Exclude != nil {
		problems = append(problems, connect.Problem{
			Property: kind + ".exclude.list",
			Message:  "cannot be combined with " + kind + ".include.list; remove one of them",
		})
	}
	return f, problems
}

// Match reports whether the filter selects a name.
func (f Filter) Match(name string) bool {
	return (f.Include == nil || f.Include.Match(name)) && !f.Exclude.Match(name)
}

// checked parses a list that has passed CheckPatterns.
func checked(list string) Patterns {
	patterns, _ := ParsePatterns(list)
	return patterns
}
