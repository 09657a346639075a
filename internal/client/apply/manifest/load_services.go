package manifest

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// The types of schemas.
const (
	Avro     = "AVRO"
	protobuf = "PROTOBUF"
	jsonType = "JSON"
)

// ClassKey is the config that names the plugin of a connector.
const ClassKey = "connector.class"

func (o object) compatibility() string {
	if !o.has("compatibility") {
		return ""
	}
	return o.choice("compatibility", "BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL",
		"FULL_TRANSITIVE", "NONE")
}

func (f *file) registry(n *yaml.Node) {
	o := f.object(n, "registry", "compatibility")
	if o.require("compatibility") && f.claim(n, Schemas, Registry) {
		f.set.Subjects[Registry] = Subject{Compatibility: o.compatibility()}
	}
}

func (f *file) subject(n *yaml.Node) {
	o := f.object(n, "a subject", "subject", "compatibility", "versions")
	name := o.requiredText("subject")
	subject := Subject{Compatibility: o.compatibility()}
	for _, item := range o.list("versions") {
		version := f.schema(item)
		for _, earlier := range subject.Versions {
			if version.Text != "" && sameSchema(version, earlier) {
				f.fail(item, "duplicate version; it is also on line %d", earlier.Line)
			}
		}
		subject.Versions = append(subject.Versions, version)
	}
	if name != "" && f.claim(n, Schemas, name) {
		f.set.Subjects[name] = subject
	}
}

func sameSchema(a, b Schema) bool {
	return a.Text == b.Text && a.Type == b.Type && a.Metadata == b.Metadata && a.RuleSet == b.RuleSet &&
		slices.Equal(a.References, b.References)
}

func (f *file) schema(n *yaml.Node) Schema {
	o := f.object(n, "a version", "type", "schema", "file", "references", "metadata", "ruleSet", "unchecked")
	s := Schema{
		Type:      o.choice("type", Avro, protobuf, jsonType),
		Text:      o.textOrFile("schema"),
		Metadata:  o.jsonText("metadata"),
		RuleSet:   o.jsonText("ruleSet"),
		Unchecked: o.flag("unchecked"),
		Line:      n.Line,
	}
	if !o.has("type") && o.has("file") {
		switch path := o.text("file"); strings.ToLower(filepath.Ext(path)) {
		case ".proto":
			s.Type = protobuf
		case ".json":
			f.fail(n, "%s may be Avro or JSON Schema: add the key type, with AVRO or JSON", path)
		}
	}
	for _, item := range o.list("references") {
		r := f.object(item, "a reference", "name", "subject", "version", "entry")
		if r.has("version") && r.has("entry") {
			f.fail(item, "a reference cannot have both version and entry")
		}
		s.References = append(s.References, Reference{
			Name:    r.requiredText("name"),
			Subject: r.requiredText("subject"),
			Version: int(r.count("version", math.MaxInt32)),
			Entry:   int(r.count("entry", math.MaxInt32)),
		})
	}
	return s
}

// textOrFile returns the text under a key, or that of the file under the key "file".
func (o object) textOrFile(key string) string {
	if o.has(key) == o.has("file") {
		if !o.broken {
			o.fail(o.node, "%s needs either %s or file", o.what, key)
		}
		return ""
	}
	if o.has(key) {
		if o.values[key].Kind != yaml.ScalarNode {
			o.fail(o.values[key], `%s must be text: put it in quotes, or on the lines after "%[1]s: |"`, key)
			return ""
		}
		return o.text(key)
	}
	text, err := o.readText(o.text("file"))
	if err != nil {
		o.fail(o.values["file"], "%v", err)
	} else if strings.TrimSpace(text) == "" {
		o.fail(o.values["file"], "the file is empty")
	}
	// A checkout on Windows must not differ from one on Linux.
	return strings.ReplaceAll(text, "\r\n", "\n")
}

func (o object) jsonText(key string) string {
	text := o.text(key)
	if text != "" && !json.Valid([]byte(text)) {
		o.fail(o.values[key], "%s must be JSON text", key)
	}
	return text
}

// checkReferences checks the references to entries, which may be in other files.
func (l *Loader) checkReferences() {
	for _, name := range slices.Sorted(maps.Keys(l.set.Subjects)) {
		at := l.set.Positions[Key{Kind: Schemas, Name: name}]
		for _, version := range l.set.Subjects[name].Versions {
			at.Line = version.Line
			for _, r := range version.References {
				if listed := len(l.set.Subjects[r.Subject].Versions); r.Entry > listed {
					l.errs = append(l.errs, fmt.Errorf("%s: reference to entry %d of subject %s, but the files have %d",
						at, r.Entry, r.Subject, listed))
				}
			}
		}
	}
}

func (f *file) connector(n *yaml.Node) {
	o := f.object(n, "a connector", "name", "state", "config")
	name := o.requiredText("name")
	connector := Connector{
		State:  o.choice("state", Running, Paused, Stopped),
		Config: f.config(o.values["config"], Connectors),
	}
	if own, set := connector.Config["name"]; set && own.Text != name && name != "" {
		f.fail(n, "the name in the config differs from the connector's, %s", name)
	}
	if connector.Config[ClassKey].Text == "" && !o.broken {
		f.fail(n, "the config of a connector needs %s", ClassKey)
	}
	f.addConnector(n, name, connector)
}

func (f *file) addConnector(n *yaml.Node, name string, connector Connector) {
	delete(connector.Config, "name")
	if name != strings.TrimSpace(name) { // Connect would store it under another name
		f.fail(n, "the name of connector %q starts or ends with a space", name)
	}
	if name != "" && f.claim(n, Connectors, name) {
		f.set.Connectors[name] = connector
	}
}

func (f *file) view(n *yaml.Node) {
	statement := f.object(n, "a view", "sql", "file").textOrFile("sql")
	if statement == "" {
		return
	}
	view, err := f.sources.ParseView(statement)
	if err != nil {
		f.fail(n, "%v", err)
	} else if f.claim(n, Views, view.Name) {
		f.set.Views[view.Name] = view
	}
}
