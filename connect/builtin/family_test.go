package builtin_test

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
)

// A family is a set of connectors with one reference page. The Docs of the two JDBC sinks, for example, end with the
// same sections, and many of their properties are equal. Their page has each such section and property once.
type family struct {
	file    string
	title   string
	titles  []string // of the members, in the order of the page
	members []connect.Connector
}

// families groups the connectors by page. A connector that is not listed here gets a page of its own.
func families(t *testing.T, connectors []connect.Connector) []family {
	t.Helper()
	all := []family{
		{file: "files.md", title: "Files", titles: []string{
			"Directory source", "FileStream source", "FileStream sink",
			"SpoolDir CSV source", "SpoolDir JSON source", "SpoolDir line source",
		}},
		{file: "http-sink.md", title: "HTTP sinks", titles: []string{"HTTP sink", "HTTP sink (Aiven)"}},
		{file: "jdbc.md", title: "JDBC", titles: []string{"JDBC sink for change events", "JDBC sink", "JDBC source"}},
		{file: "mirrormaker.md", title: "MirrorMaker", titles: []string{
			"MirrorMaker source", "MirrorMaker checkpoints", "MirrorMaker heartbeats",
		}},
		{file: "mongodb.md", title: "MongoDB", titles: []string{
			"MongoDB change capture", "MongoDB source", "MongoDB sink",
		}},
		{file: "mysql-change-capture.md", title: "MySQL and MariaDB", titles: []string{
			"MySQL change capture", "MariaDB change capture",
		}},
		{file: "opensearch.md", title: "OpenSearch and Elasticsearch", titles: []string{
			"OpenSearch sink", "Elasticsearch sink",
		}},
	}
	byTitle := map[string]connect.Connector{}
	for _, c := range connectors {
		if _, taken := byTitle[c.Title]; taken || c.Title == "" || c.Doc == "" {
			t.Errorf("%s needs a Doc and a Title of its own", c.Class)
		}
		byTitle[c.Title] = c
		if !slices.ContainsFunc(all, func(f family) bool { return slices.Contains(f.titles, c.Title) }) {
			all = append(all, family{file: slug(c.Title) + ".md", title: c.Title, titles: []string{c.Title}})
		}
	}
	for i, f := range all {
		for _, title := range f.titles {
			c, ok := byTitle[title]
			if !ok {
				t.Fatalf("%s lists %q, which is not the title of a connector", f.file, title)
			}
			all[i].members = append(all[i].members, c)
		}
	}
	slices.SortFunc(all, func(a, b family) int { return cmp.Compare(a.file, b.file) })
	return all
}

func slug(title string) string {
	return strings.Trim(regexp.MustCompile(`[^a-z0-9]+`).ReplaceAllString(strings.ToLower(title), "-"), "-")
}

func (f family) indexRow() string {
	var sources, sinks []string
	for _, c := range f.members {
		if c.Sink != nil {
			sinks = append(sinks, "`"+c.Class+"`")
		} else {
			sources = append(sources, "`"+c.Class+"`")
		}
	}
	return fmt.Sprintf("| [%s](%s) | %s | %s |\n",
		f.title, f.file, strings.Join(sources, ", "), strings.Join(sinks, ", "))
}

func (f family) page() string {
	const properties = "## Properties\n\nThe [properties of all connectors](common.md) also apply.\n\n"
	page := "# " + f.title + "\n\n"
	if len(f.members) == 1 {
		c := f.members[0]
		return page + classLine(c.Class, c.Aliases) + strings.TrimSpace(c.Doc) + "\n\n" +
			properties + propertyTables(c.Config, "###")
	}
	var docs []document
	for _, c := range f.members {
		docs = append(docs, parseDocument(c.Title, c.Doc))
	}
	for i, c := range f.members {
		page += "## " + c.Title + "\n\n" + classLine(c.Class, c.Aliases) + docs[i].ownText(docs)
	}
	return page + sharedSections(docs) + properties + f.properties()
}

// properties lists each property under the set of members that have it, the largest set first. A property whose
// default or description differs between two members is listed for each of them.
func (f family) properties() (text string) {
	row := func(p connect.Property) string { return ungroupedTables(connect.ConfigDef{p}) }
	owners := map[string][]string{}
	var distinct connect.ConfigDef
	for _, c := range f.members {
		for _, p := range c.Config {
			key := row(p)
			if owners[key] == nil {
				distinct = append(distinct, p)
			}
			owners[key] = append(owners[key], c.Title)
		}
	}
	slices.SortStableFunc(distinct, func(a, b connect.Property) int {
		return cmp.Compare(len(owners[row(b)]), len(owners[row(a)]))
	})
	var sets []string
	defs := map[string]connect.ConfigDef{}
	for _, p := range distinct {
		set := enumerate(owners[row(p)])
		if defs[set] == nil {
			sets = append(sets, set)
		}
		defs[set] = append(defs[set], p)
	}
	for _, set := range sets {
		text += "### For " + set + "\n\n"
		const shortTable = 25 // rows that are easier to read without subheadings
		if len(defs[set]) <= shortTable {
			text += ungroupedTables(defs[set])
		} else {
			text += propertyTables(defs[set], "####")
		}
	}
	return text
}

// A document is the Doc of a plugin, split at its second-level headings.
type document struct {
	title    string
	intro    string
	sections []string // each starts with the text of its heading
}

func parseDocument(title, doc string) document {
	parts := strings.Split(doc, "\n## ")
	for i := range parts {
		parts[i] = strings.TrimSpace(parts[i])
	}
	return document{title: title, intro: parts[0], sections: parts[1:]}
}

// ownText returns the text that no other document of the page has, with its headings one level lower.
func (d document) ownText(page []document) string {
	text := d.intro + "\n\n"
	for _, section := range d.sections {
		if len(titlesWith(page, section)) == 1 {
			text += "### " + strings.ReplaceAll(section, "\n###", "\n####") + "\n\n"
		}
	}
	return text
}

// sharedSections returns one copy of each section that several documents of the page have.
func sharedSections(page []document) (text string) {
	for _, d := range page {
		for _, section := range d.sections {
			titles := titlesWith(page, section)
			if len(titles) == 1 || titles[0] != d.title {
				continue
			}
			heading, body, _ := strings.Cut(section, "\n")
			text += "## " + heading + "\n\n"
			if len(titles) < len(page) {
				text += "*For " + enumerate(titles) + ".*\n\n"
			}
			text += strings.TrimSpace(body) + "\n\n"
		}
	}
	return text
}

func titlesWith(page []document, section string) (titles []string) {
	for _, d := range page {
		if slices.Contains(d.sections, section) {
			titles = append(titles, d.title)
		}
	}
	return titles
}

// enumerate joins names as in "A, B and C".
func enumerate(names []string) string {
	last := len(names) - 1
	if last == 0 {
		return names[0]
	}
	return strings.Join(names[:last], ", ") + " and " + names[last]
}
