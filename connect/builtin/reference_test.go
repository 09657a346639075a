package builtin_test

import (
	"cmp"
	_ "embed"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/builtin"
	"ottla.dev/ottla/internal/worker/spec"
)

var write = flag.Bool("write", false, "regenerate the reference pages")

const (
	referenceDir = "../../docs/users/connectors"
	generated    = "<!-- Generated from the plugins by \"go generate ./connect/builtin\". Do not edit. -->\n\n"
)

var (
	//go:embed testdata/converters.md
	convertersIntro string
	//go:embed testdata/defaults.md
	rowDefaults string
	//go:embed testdata/transforms.md
	transformsIntro string
	//go:embed testdata/predicates.md
	predicatesIntro string
)

func TestReferencePagesAreCurrent(t *testing.T) {
	pages := referencePages(t, builtin.Plugins())
	existing, _ := filepath.Glob(filepath.Join(referenceDir, "*.md")) // the pattern is valid
	for _, path := range existing {
		if _, ok := pages[filepath.Base(path)]; !ok && (!*write || os.Remove(path) != nil) {
			t.Errorf("%s belongs to no plugin; run: go generate ./connect/builtin", path)
		}
	}
	for name, text := range pages {
		path := filepath.Join(referenceDir, name)
		want := generated + strings.TrimSpace(text) + "\n"
		if *write {
			if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		if got, _ := os.ReadFile(path); string(got) != want {
			t.Errorf("%s is missing or outdated; run: go generate ./connect/builtin", path)
		}
	}
}

// referencePages returns the text of each page by its file name.
func referencePages(t *testing.T, all connect.Plugins) map[string]string {
	t.Helper()
	pages := map[string]string{
		"converters.md": pluginPage("Converters", convertersIntro, all.Converters) + rowDefaults,
		"transforms.md": pluginPage("Transforms", transformsIntro, all.Transforms),
		"predicates.md": pluginPage("Predicates", predicatesIntro, all.Predicates),
		"common.md": "# Properties of all connectors\n\n## Sources\n\n" + propertyTables(spec.Common(false), "###") +
			"## Sinks\n\n" + propertyTables(spec.Common(true), "###"),
	}
	index := "# Connector reference\n\n" +
		"[Connect](../connect.md) shows how to run a connector. Each page here starts with an example config.\n\n" +
		"| Page | Sources | Sinks |\n|---|---|---|\n"
	for _, f := range families(t, all.Connectors) {
		if _, taken := pages[f.file]; taken {
			t.Errorf("%s needs a Title of its own", f.members[0].Class)
		}
		pages[f.file] = f.page()
		index += f.indexRow()
	}
	pages["README.md"] = index +
		"\nSee also the [properties of all connectors](common.md), [converters](converters.md), " +
		"[transforms](transforms.md),\n[predicates](predicates.md) and [worker properties](../connect-reference.md#worker-properties).\n"
	return pages
}

// pluginPage returns a page with a section for each plugin. Plugins with the same Doc and properties, such as Cast$Key
// and Cast$Value, share a section. A section that several Docs have appears once, at the end.
func pluginPage[T any](title, intro string, plugins []connect.Plugin[T]) string {
	var distinct []connect.Plugin[T]
	var docs []document
	for _, p := range plugins {
		i := slices.IndexFunc(distinct, func(q connect.Plugin[T]) bool {
			return q.Doc == p.Doc && ungroupedTables(q.Config) == ungroupedTables(p.Config)
		})
		if i >= 0 {
			distinct[i].Aliases = slices.Concat(distinct[i].Aliases, []string{p.Class}, p.Aliases)
			continue
		}
		name, _, _ := strings.Cut(p.Class[strings.LastIndexByte(p.Class, '.')+1:], "$")
		if strings.HasPrefix(p.Class, "io.confluent.connect.transforms.") {
			name += " (Confluent)" // Kafka has a Filter too
		}
		distinct = append(distinct, p)
		docs = append(docs, parseDocument(name, p.Doc))
	}
	page := "# " + title + "\n\n" + intro + "\n"
	for i, p := range distinct {
		page += "## " + docs[i].title + "\n\n" + classLine(p.Class, p.Aliases) + docs[i].ownText(docs) +
			ungroupedTables(p.Config)
	}
	return page + sharedSections(docs)
}

func ungroupedTables(def connect.ConfigDef) string {
	def = slices.Clone(def)
	for i := range def {
		def[i].Group = ""
	}
	return propertyTables(def, "")
}

func classLine(class string, aliases []string) string {
	return "Class: " + quoted(append([]string{class}, aliases...), " or ") + "\n\n"
}

func quoted(names []string, separator string) string {
	return "`" + strings.Join(names, "`"+separator+"`") + "`"
}

// propertyTables returns a table for each group of properties, followed by those that are not
// supported or have no effect. Groups get headings of the given level.
func propertyTables(def connect.ConfigDef, heading string) (text string) {
	groups := []string{""}
	rows := map[string]string{}
	var unsupported string
	var ignored []string
	for _, p := range def {
		switch {
		case p.Unsupported != "":
			unsupported += fmt.Sprintf("| `%s` | %s | %s |\n", p.Name, defaultOf(p), cell(p.Unsupported))
		case p.Ignored:
			ignored = append(ignored, p.Name)
		default:
			if !slices.Contains(groups, p.Group) {
				groups = append(groups, p.Group)
			}
			rows[p.Group] += propertyRow(p)
		}
	}
	for _, g := range groups {
		if g != "" {
			text += heading + " " + g + "\n\n"
		}
		if rows[g] != "" {
			text += "| Property | Type | Default | Description |\n|---|---|---|---|\n" + rows[g] + "\n"
		}
	}
	if unsupported != "" {
		text += "**Not supported.** A value other than the default is an error.\n\n| Property | Default | Reason |\n|---|---|---|\n" +
			unsupported + "\n"
	}
	if len(ignored) > 0 {
		text += "**Accepted without effect:** " + quoted(ignored, ", ") + ".\n\n"
	}
	return text
}

func propertyRow(p connect.Property) string {
	doc := p.Doc
	if len(p.Values) > 0 {
		doc += " Values: " + quoted(p.Values, ", ") + "."
	}
	if len(p.Aliases) > 0 {
		doc += " Also accepted as " + quoted(p.Aliases, ", ") + "."
	}
	return fmt.Sprintf("| `%s` | %s | %s | %s |\n",
		p.Name, strings.ToLower(string(cmp.Or(p.Type, connect.PropertyString))), defaultOf(p), cell(doc))
}

func defaultOf(p connect.Property) string {
	switch {
	case p.UnsetDiffers:
	case p.Default != "":
		return "`" + cell(p.Default) + "`"
	case p.Required:
		return "required"
	}
	return ""
}

func cell(text string) string { return strings.NewReplacer("|", `\|`, "\n", " ").Replace(text) }
