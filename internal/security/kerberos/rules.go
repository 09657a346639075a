package kerberos

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// rule is one element of sasl.kerberos.principal.to.local.rules:
//
//	DEFAULT
//	RULE:[components:format](match)s/from/to/g/L
type rule struct {
	components  int // 0 for DEFAULT
	format      string
	match, from *regexp.Regexp // nil if omitted
	to          string
	repeat      bool
	letters     string // L, U or empty
}

func parseRules(texts []string) ([]rule, error) {
	syntax := regexp.MustCompile(`^RULE:\[([1-9]\d?):([^\]]*)](?:\(([^)]*)\))?(?:s/([^/]*)/([^/]*)/(g)?)?/?([LU])?$`)
	reference := regexp.MustCompile(`\\(.)|\$(\d*)`)
	var rules []rule
	for _, text := range texts {
		if text == "DEFAULT" {
			rules = append(rules, rule{})
			continue
		}
		m := syntax.FindStringSubmatch(text)
		if m == nil {
			return nil, fmt.Errorf("invalid rule %s: expected DEFAULT or RULE:[n:format](pattern)s/from/to/", text)
		}
		r := rule{format: m[2], repeat: m[6] != "", letters: m[7]}
		r.components, _ = strconv.Atoi(m[1])
		for _, ref := range reference.FindAllStringSubmatch(r.format, -1) {
			if n, err := strconv.Atoi(ref[2]); ref[1] == "" && (err != nil || n > r.components) {
				return nil, fmt.Errorf("invalid rule %s: the format can use $0 to $%d", text, r.components)
			}
		}
		r.to = reference.ReplaceAllStringFunc(m[5], func(ref string) string { // from Java's notation to Go's
			if ref[0] == '\\' {
				return strings.ReplaceAll(ref[1:], "$", "$$")
			}
			return "${" + ref[1:] + "}"
		})
		var err error
		if m[3] != "" {
			r.match, err = regexp.Compile("^(?:" + m[3] + ")$")
		}
		if m[4] != "" && err == nil {
			r.from, err = regexp.Compile(m[4])
		}
		if err != nil {
			return nil, fmt.Errorf("invalid rule %s: %w", text, err)
		}
		rules = append(rules, r)
	}
	return rules, nil
}

// shortName returns the result of the first rule that applies to a principal.
func shortName(rules []rule, defaultRealm string, components []string, realm string) (string, error) {
	full := strings.Join(components, "/") + "@" + realm
	if len(components) == 0 || len(components) > 2 || strings.ContainsAny(strings.Join(components, ""), "/@") {
		return "", fmt.Errorf("unsupported principal %s: expected name@REALM or name/host@REALM", full)
	}
	for _, r := range rules {
		name, ok := r.apply(defaultRealm, components, realm)
		switch {
		case !ok:
		case name == "" || strings.ContainsAny(name, "/@"):
			return "", fmt.Errorf("sasl.kerberos.principal.to.local.rules maps %s to %q, which is not a short name",
				full, name)
		default:
			return name, nil
		}
	}
	return "", fmt.Errorf("no rule of sasl.kerberos.principal.to.local.rules applies to %s (the default realm is %s)",
		full, defaultRealm)
}

func (r *rule) apply(defaultRealm string, components []string, realm string) (name string, ok bool) {
	if r.components == 0 {
		return components[0], realm == defaultRealm
	}
	if r.components != len(components) {
		return "", false
	}
	name = strings.NewReplacer("$0", realm, "$1", components[0], "$2", components[len(components)-1]).Replace(r.format)
	if r.match != nil && !r.match.MatchString(name) {
		return "", false
	}
	if r.from != nil && r.repeat {
		name = r.from.ReplaceAllString(name, r.to)
	} else if r.from != nil {
		if at := r.from.FindStringSubmatchIndex(name); at != nil {
			name = name[:at[0]] + string(r.from.ExpandString(nil, r.to, name, at)) + name[at[1]:]
		}
	}
	switch r.letters {
	case "L":
		name = strings.ToLower(name)
	case "U":
		name = strings.ToUpper(name)
	}
	return name, true
}
