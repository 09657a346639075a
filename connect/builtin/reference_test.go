package builtin_test

import (
	"cmp"
	_ "embed"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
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

//go:embed testdata/defaults.md
var rowDefaults string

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
		"converters.md": pluginPage("Converters", all.Converters) + rowDefaults,
		"transforms.md": pluginPage("Transforms", all.Transforms),
		"predicates.md": pluginPage("Predicates", all.Predicates),
		"common.md": "# Properties of all connectors\n\n## Sources\n\n" + propertyTables(spec.Common(false), "###") +
			"## Sinks\n\n" + propertyTables(spec.Common(true), "###"),
	}
	index := "# Connector reference\n\n" +
		"[Connect](../connect.md) shows how to run a connector. Each page here starts with an example config.\n\n" +
		"| Connector | Type | `connector.class` |\n|---|---|---|\n"
	slices.SortStableFunc(all.Connectors, func(a, b connect.Connector) int {
		return cmp.Compare(strings.ToLower(a.Title), strings.ToLower(b.Title))
	})
	for _, c := range all.Connectors {
		name := strings.Trim(regexp.MustCompile(`[^a-z0-9]+`).ReplaceAllString(strings.ToLower(c.Title), "-"), "-") +
			".md"
		if _, taken := pages[name]; taken || c.Title == "" || c.Doc == "" {
			t.Errorf("%s needs a Doc and a Title of its own", c.Class)
		}
		kind := "source"
		if c.Sink != nil {
			kind = "sink"
		}
		index += fmt.Sprintf("| [%s](%s) | %s | `%s` |\n", c.Title, name, kind, c.Class)
		pages[name] = fmt.Sprintf(
			"# %s\n\n%s%s\n\n## Properties\n\nThe [properties of all connectors](common.md) also apply.\n\n%s",
			c.Title, classLine(c.Class, c.Aliases), strings.TrimSpace(c.Doc), propertyTables(c.Config, "###"))
	}
	pages["README.md"] = index +
		"\nSee also the [properties of all connectors](common.md), [converters](converters.md), " +
		"[transforms](transforms.md),\n[predicates](predicates.md) and [worker properties](../connect-reference.md#worker-properties).\n"
	return pages
}

func pluginPage[T any](title string, plugins []connect.Plugin[T]) string {
	page := "# " + title + "\n\n"
	for _, p := range plugins {
		config := slices.Clone(p.Config)
		for i := range config {
			config[i].Group = ""
		}
		page += fmt.Sprintf("## %s\n\n%s%s\n\n%s", p.Class[strings.LastIndexByte(p.Class, '.')+1:],
			classLine(p.Class, p.Aliases), strings.TrimSpace(p.Doc), propertyTables(config, ""))
	}
	return page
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
	case p.Default != "":
		return "`" + cell(p.Default) + "`"
	case p.Required:
		return "required"
	}
	return ""
}

func cell(text string) string { return strings.NewReplacer("|", `\|`, "\n", " ").Replace(text) }
