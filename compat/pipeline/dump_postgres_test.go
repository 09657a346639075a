package pipeline_test

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/text/human"
)

// This file compares two outputs of pg_dump with the section "Not copied" of a plan. It shares no code with the planner.

// A dumpKey is the type and the name in the comment with which pg_dump starts an entry.
type dumpKey struct{ kind, name string }

var dumpEntry = regexp.MustCompile(`(?m)^--\n-- Name: (.*); Type: (.*); Schema: .*\n--\n`)

func (c copyRig) pgDump() string { return human.ShellWord(c.pg.Program("pg_dump")) }

// dump returns the lines of each entry of a database's schema. It omits the connectors' publications.
func (c copyRig) dump(database string) map[dumpKey][]string {
	text := c.run(c.pgDump() + " --schema-only '" + c.pg.URL(database) + "'")
	text, _, _ = strings.Cut(text, "--\n-- PostgreSQL database dump complete")
	entries := map[dumpKey][]string{}
	bodies := dumpEntry.Split(text, -1)[1:]
	for i, header := range dumpEntry.FindAllStringSubmatch(text, -1) {
		key := dumpKey{header[2], header[1]}
		if strings.HasPrefix(key.kind, "PUBLICATION") && (strings.Fields(key.name)[0] == "shop" ||
			strings.HasPrefix(key.name, "ottla_")) {
			continue
		}
		body, _, _ := strings.Cut(bodies[i], "\nSET default_table") // it belongs to the next entry
		for line := range strings.Lines(body) {
			// An index has ONLY if its table is partitioned, which has a line of its own.
			line = strings.Replace(strings.TrimRight(line, ",;\n"), " ON ONLY ", " ON ", 1)
			if line != "" {
				entries[key] = append(entries[key], line)
			}
		}
	}
	return entries
}

// subject returns the name by which a plan calls an entry's object.
func (k dumpKey) subject() string {
	name, _, _ := strings.Cut(k.name, "(")
	words := strings.Fields(name)
	switch k.kind {
	case "CAST", "TRANSFORM", "DEFAULT ACL", "USER MAPPING": // they have no names
		return strings.Fields(strings.ToLower(k.kind))[0]
	case "TABLE ATTACH", "PUBLICATION TABLE", "PUBLICATION TABLES IN SCHEMA":
		return words[0]
	case "DEFAULT":
		return words[0] + "." + words[1]
	case "COMMENT":
		if words[0] != "COLUMN" && slices.Contains(words, "ON") {
			return words[1]
		}
	}
	return strings.ReplaceAll(words[len(words)-1], `"`, "")
}

// lineRules has the words with which a plan describes each kind of line that can differ between two objects of the same
// name. A submatch is a part of the object, which the plan must name too. A line without a rule is never covered.
var lineRules = []struct{ line, words string }{
	{` OWNER TO `, "the owner of"},
	{`^GRANT |^REVOKE `, "privilege"},
	{`^COMMENT ON `, "the comment of"},
	{`^    CONSTRAINT "?(\w+)`, "constraint "},
	{`ALTER COLUMN (\w+) SET STATISTICS`, "the statistics target of"},
	{`ALTER COLUMN (\w+) SET STORAGE`, "the storage of"},
	{`ALTER COLUMN (\w+) SET \(`, "the options of"},
	{`ALTER COLUMN \d+ SET STATISTICS`, "the statistics targets of"},
	{`ALTER COLUMN \w+ SET DEFAULT`, "the default of"},
	{`^PARTITION BY `, "the partitioning of"},
	{`^    (?:CONSTRAINT \w+ )?NOT NULL (\w+)`, "the local definition of"},
	{`^INHERITS `, "the parent of"},
	{`^WITH \(`, "the options of"},
	{`^    LANGUAGE .*SECURITY DEFINER`, "the SECURITY DEFINER of"},
	{`^ALTER EVENT TRIGGER \w+ DISABLE`, "the state of"},
	{`^ALTER TEXT SEARCH CONFIGURATION|^    ADD MAPPING FOR`, "the map"},
	{`^ALTER PUBLICATION .* WHERE `, "the row filter of"},
	{`^CREATE DOMAIN .* NOT NULL`, "the NOT NULL of"},
	{`^    host '`, "the srvoptions of"},
}

// columnLine matches a column's name, type, default or expression, and NOT NULL.
var columnLine = regexp.MustCompile(
	`^    "?([a-z]\w*)"? (.*?)( DEFAULT .*?| GENERATED .*?)?((?: CONSTRAINT \S+)? NOT NULL)?$`)

// A dumpComparison finds the differing lines that a plan does not cover.
type dumpComparison struct {
	source, target map[dumpKey][]string
	listed         []string
	roots          map[string]string // of the source's partitions

	differing int
	uncovered []string
}

func (c copyRig) compareDumps(plan string) *dumpComparison {
	_, listed, _ := strings.Cut(plan, "Not copied:\n")
	listed, _, _ = strings.Cut(listed, "\n\n")
	d := &dumpComparison{
		source: c.dump("shop"), target: c.dump("replica"), listed: strings.Split(listed, "\n"),
		roots: map[string]string{},
	}
	attach := regexp.MustCompile(`^ALTER TABLE ONLY \w+\.(\w+) ATTACH PARTITION \w+\.(\w+)`)
	for _, lines := range d.source {
		if m := attach.FindStringSubmatch(lines[0]); m != nil {
			d.roots[m[2]] = m[1]
		}
	}
	all := maps.Clone(d.source)
	maps.Copy(all, d.target)
	for key := range all {
		d.compare(key)
	}
	slices.Sort(d.uncovered)
	return d
}

// lists reports whether a line of the plan matches a pattern and has all the names.
func (d *dumpComparison) lists(pattern string, names ...string) bool {
	patterns := []*regexp.Regexp{regexp.MustCompile(pattern)}
	for _, name := range names {
		patterns = append(patterns, regexp.MustCompile(`[ .(]`+regexp.QuoteMeta(name)+`([ ,.:(]|$)`))
	}
	return slices.ContainsFunc(d.listed, func(line string) bool {
		return !slices.ContainsFunc(patterns, func(p *regexp.Regexp) bool { return !p.MatchString(line) })
	})
}

// lacks reports whether the plan says that one database lacks an object. The partitioning stands for the partitions.
func (d *dumpComparison) lacks(name string, isInSource bool) bool {
	start := `^  the removal of `
	if isInSource {
		start = `^  (the changed privileges of )?`
	}
	kind := `([a-su-z][\w-]*|t[^h]\w*)( [a-z-]+)*?` // any words but "the"
	return d.lists(start+kind+` (\w+\.)?`+regexp.QuoteMeta(name)+`([ ,:(]|$)`) ||
		isInSource && d.roots[name] != "" && d.lists("the partitioning of", d.roots[name])
}

// hosts matches the relation to which an entry belongs.
var hosts = regexp.MustCompile(`(?:^ALTER TABLE|^ALTER SEQUENCE \S+ OWNED BY|^COMMENT ON COLUMN|\bON(?: TABLE)?)` +
	`(?: ONLY)? \w+\.(\w+)`)

// isAbsent reports whether the plan covers an entry that only one dump has.
func (d *dumpComparison) isAbsent(key dumpKey, lines []string, isInSource bool) bool {
	subject := key.subject()
	switch key.kind {
	case "CAST", "TRANSFORM", "DEFAULT ACL", "USER MAPPING":
		return d.lists(`^  ` + subject + ` `)
	case "PUBLICATION TABLE", "PUBLICATION TABLES IN SCHEMA":
		return d.lacks(subject, isInSource)
	case "SEQUENCE":
		lines = d.source[dumpKey{"SEQUENCE OWNED BY", key.name}]
	case "INDEX ATTACH":
		lines = slices.Concat(d.source[dumpKey{"INDEX", key.name}],
			d.source[dumpKey{"CONSTRAINT", strings.TrimSuffix(key.name, "_pkey") + " " + key.name}])
	}
	host := hosts.FindStringSubmatch(strings.Join(lines, "\n"))
	return d.lacks(subject, isInSource) || host != nil && d.lacks(host[1], isInSource)
}

func (d *dumpComparison) compare(key dumpKey) {
	from := d.source[key]
	to := d.target[key]
	var differing []string
	for _, line := range slices.Concat(from, to) {
		if !slices.Contains(from, line) || !slices.Contains(to, line) {
			differing = append(differing, line)
		}
	}
	d.differing += len(differing)
	if (from == nil || to == nil) && d.isAbsent(key, differing, to == nil) {
		return
	}
	for _, line := range differing {
		if !d.covers(key, line) {
			side := map[bool]string{true: "source", false: "target"}[slices.Contains(from, line)]
			d.uncovered = append(d.uncovered, key.kind+" "+key.name+", only in the "+side+": "+line)
		}
	}
	// The order of grants has no meaning.
	isReordered := key.kind != "ACL" && len(differing) == 0 && !slices.Equal(from, to) ||
		key.kind == "TABLE" && !slices.Equal(columnOrder(from, to), columnOrder(to, from))
	if isReordered && !d.lists("the order of", key.subject()) {
		d.uncovered = append(d.uncovered, key.kind+" "+key.name+": the order of its lines")
	}
}

func filter(lines []string, keeps func(string) bool) []string {
	return slices.DeleteFunc(slices.Clone(lines), func(line string) bool { return !keeps(line) })
}

// findColumn returns the submatches of columnLine, or nil.
func findColumn(lines []string, name string) []string {
	for _, line := range lines {
		if m := columnLine.FindStringSubmatch(line); m != nil && m[1] == name {
			return m
		}
	}
	return nil
}

// columnOrder returns the columns of a table that the other table has too.
func columnOrder(table, other []string) (names []string) {
	for _, line := range table {
		if m := columnLine.FindStringSubmatch(line); m != nil && findColumn(other, m[1]) != nil {
			names = append(names, m[1])
		}
	}
	return names
}

// covers reports whether the plan describes a line that only one dump has.
func (d *dumpComparison) covers(key dumpKey, line string) bool {
	subject := key.subject()
	if m := columnLine.FindStringSubmatch(line); m != nil && key.kind == "TABLE" && d.coversColumn(key, m[1]) {
		return true
	}
	// The other dump's line may have the words, if it starts alike.
	start, _, _ := strings.Cut(strings.TrimSpace(line), " ")
	variants := filter(slices.Concat(d.source[key], d.target[key]), func(other string) bool {
		return other == line || key.kind != "TABLE" && key.kind != "ACL" &&
			strings.HasPrefix(strings.TrimSpace(other), start+" ") && isVariant(line, other)
	})
	for _, rule := range lineRules {
		for _, variant := range variants {
			m := regexp.MustCompile(rule.line).FindStringSubmatch(variant)
			if m != nil && d.lists(rule.words, append(m[1:], subject)...) {
				return true
			}
		}
	}
	// A table of a type has no list of columns.
	return key.kind == "TABLE" && d.lists("the row type of", subject) && !strings.HasPrefix(line, "ALTER")
}

// isVariant reports whether other is a line with further words.
func isVariant(line, other string) bool {
	words := strings.Fields(other)
	return !slices.ContainsFunc(strings.Fields(line), func(word string) bool { return !slices.Contains(words, word) })
}

// coversColumn reports whether the plan describes each part in which the two definitions of a column differ.
func (d *dumpComparison) coversColumn(key dumpKey, name string) bool {
	from := findColumn(d.source[key], name)
	to := findColumn(d.target[key], name)
	column := key.subject() + "." + name
	if from == nil || to == nil { // a dump omits an inherited column
		return d.lacks(column, to == nil) || d.lists("the local definition of", column)
	}
	for i, words := range []string{"the type of", "the (default|expression) of", "NOT NULL"} {
		constraint, isNamed := strings.CutPrefix(from[i+2], " CONSTRAINT ") // as NOT NULL is in PostgreSQL 18
		isNameListed := isNamed && to[i+2] != "" && d.lacks(strings.Fields(constraint)[0], true)
		if from[i+2] != to[i+2] && !d.lists(words, column) && !isNameListed {
			return false
		}
	}
	return true
}
