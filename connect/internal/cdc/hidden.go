package cdc

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
)

// column.mask.with.5.chars=public.people.email hides nothing if email is the primary key, because the record's key
// keeps the clear value. It also hides nothing if the name is misspelt, if the column is not text, or once the column
// or its table is renamed. Validation rejects the first three cases. A task suspends a table before it writes such a
// row, which covers the tables that are created or altered later; see hidden_renames.go.

const columnRulesProperty = "ottla.check.hidden.columns"

func hiddenProperties() connect.ConfigDef {
	return connect.ConfigDef{{
		Name:    columnRulesProperty,
		Type:    connect.PropertyBoolean,
		Default: "true",
		Doc: "Whether a mask, a truncation or a list of columns that would [leave values in the clear]" +
			"(../capture-reference.md#hidden-columns) is rejected. With `false`, keys keep such columns, as in Debezium.",
	}}
}

// A hidingRule is one pattern of a mask, a truncation or column.exclude.list.
type hidingRule struct {
	property string
	number   int // of the pattern in its property, from 1
	pattern  *regexp.Regexp
}

// name returns the property without the salt of a hash, which is a secret.
func (r hidingRule) name() string {
	name, _, _ := strings.Cut(r.property, ".with.salt.")
	return name
}

func (s *Settings) addHidingRules(property string, patterns Patterns) {
	for i, pattern := range patterns {
		s.hiding = append(s.hiding, hidingRule{property: property, number: i + 1, pattern: pattern})
	}
}

// HidesColumns reports whether the config hides columns, and wants that to be checked.
func (s *Settings) HidesColumns() bool {
	return (len(s.hiding) > 0 || s.columns.Include != nil) && s.cfg.Bool(columnRulesProperty)
}

// hidingRuleOf returns the rule that applies to a column. An exclusion precedes the masks.
func (s *Settings) hidingRuleOf(id TableID, column string) (hidingRule, bool) {
	i := slices.IndexFunc(s.hiding, func(r hidingRule) bool {
		return r.pattern.MatchString(id.String() + "." + column)
	})
	if i < 0 {
		return hidingRule{}, false
	}
	return s.hiding[i], true
}

// checkHidden sets the fields of a new table that concern hidden columns.
func (s *Settings) checkHidden(t *Table, columns []Column) {
	if !s.HidesColumns() {
		return
	}
	t.hiding = &tableHiding{}
	for i, c := range columns {
		s.review.noteColumn(s, t.name+"."+c.Name)
		if c.Absent { // the stream does not even name it
			continue
		}
		t.hiding.columns = append(t.hiding.columns, c.Name)
		// An include list hides a renamed column too, so only the key can reveal one.
		if s.columns.Include != nil && !s.IncludesColumn(t.ID, c.Name) && slices.Contains(t.KeyColumns, i) {
			s.noteExposure(t, hidingRule{property: "column.include.list"}, c,
				exposedInKey+", or add the column to the list")
		}
		rule, isHidden := s.hidingRuleOf(t.ID, c.Name)
		if !isHidden {
			continue
		}
		t.hiding.hidden = append(t.hiding.hidden, c.Name)
		if cause := s.exposure(t, rule, i, c); cause != "" {
			s.noteExposure(t, rule, c, cause)
		}
	}
}

// noteExposure keeps the rows of a table from being written, because a rule leaves a column's values in them.
func (s *Settings) noteExposure(t *Table, rule hidingRule, c Column, cause string) {
	t.hiding.exposure = fmt.Sprintf("%s does not hide column %s.%s, because %s; to accept that, set %s=false",
		rule.name(), t.ID, c.Name, cause, columnRulesProperty)
	s.review.add(connect.Problem{Property: rule.property, Message: t.hiding.exposure})
}

const exposedInKey = "the records' keys have its clear values; choose another key with message.key.columns"

// exposure returns why a rule leaves the values of the column at a position in the records, or "".
func (s *Settings) exposure(t *Table, rule hidingRule, position int, c Column) string {
	field := slices.Index(t.values, position)
	isTruncation := strings.HasPrefix(rule.property, "column.truncate.")
	isUnchanged := field >= 0 && t.masks[field] == nil
	switch {
	case isTruncation && (isUnchanged || c.Schema == nil ||
		c.Schema.Type != connect.TypeString && c.Schema.Type != connect.TypeBytes):
		return "" // no value is too long
	case slices.Contains(t.KeyColumns, position):
		return exposedInKey
	case isUnchanged:
		return "a mask applies only to character columns; add the column to column.exclude.list"
	}
	return ""
}

// columnReview collects the findings of checkHidden during a validation. The methods do nothing on nil.
type columnReview struct {
	matched  map[int]bool // by the index in Settings.hiding
	problems []connect.Problem
}

func (r *columnReview) noteColumn(s *Settings, qualified string) {
	for i := 0; r != nil && i < len(s.hiding); i++ {
		r.matched[i] = r.matched[i] || s.hiding[i].pattern.MatchString(qualified)
	}
}

func (r *columnReview) add(p connect.Problem) {
	if r != nil && !slices.Contains(r.problems, p) {
		r.problems = append(r.problems, p)
	}
}

// ValidateHidden returns the problems of the rules that hide columns. describe must call NewTable for each captured
// table.
func (s *Settings) ValidateHidden(describe func() error) []connect.Problem {
	if !s.HidesColumns() {
		return nil
	}
	review := &columnReview{matched: map[int]bool{}}
	if strings.EqualFold(strings.TrimSpace(s.cfg.Original()["include.query"]), "true") {
		review.add(connect.Problem{Property: "include.query", Message: "the statement in source.query has the clear " +
			"values of hidden columns; to accept that, set " + columnRulesProperty + "=false"})
	}
	s.review = review
	defer func() { s.review = nil }()
	if err := describe(); err != nil {
		// The task reports the cause, and a connector that only streams may lack the right to read the tables.
		message := "cannot check that the columns are hidden: " + err.Error()
		return append(review.problems, connect.Problem{Property: columnRulesProperty, Message: message, Warning: true})
	}
	for i, rule := range s.hiding {
		if !review.matched[i] {
			review.add(connect.Problem{Property: rule.property, Message: fmt.Sprintf(
				"expression %d of %s matches no column of a captured table, so it hides nothing; an expression matches "+
					"a whole name, such as public.people.email. Correct or remove it; "+
					"for a column that does not exist yet, set %s=false",
				rule.number, rule.name(), columnRulesProperty)})
		}
	}
	return review.problems
}

// tableHiding is the result of checkHidden for one version of a table.
type tableHiding struct {
	columns, hidden []string
	exposure        string
	isAccepted      bool // admitHidden has passed this version
}
