package format

import (
	"errors"
	"fmt"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

// JSON is a compiled JSON Schema. Without $schema it is of draft 7.
type JSON struct {
	Tree     any
	Compiled *jsonschema.Schema
	// Documents holds the tree of the schema and of each dependency that it uses, by the URL in
	// the Location of its compiled schemas.
	Documents map[string]any
}

const jsonBase = "registry://schemas/"

// ParseJSON parses a JSON Schema. A $ref may point into the schema or one of its dependencies.
func ParseJSON(text string, deps []Dependency) (*JSON, error) {
	loader := &jsonLoader{deps: append([]Dependency{{jsonBase + rootFile, text}}, deps...), loaded: map[string]any{}}
	tree, err := ParseTree(text)
	if err != nil {
		return nil, err
	}
	c := jsonschema.NewCompiler()
	c.DefaultDraft(jsonschema.Draft7)
	c.UseLoader(loader)
	c.UseRegexpEngine(new(patterns).parse)
	compiled, err := c.Compile(jsonBase + rootFile)
	if err != nil {
		return nil, err
	}
	return &JSON{tree, compiled, loader.loaded}, nil
}

// jsonLoader replaces the library's loader, which reads files.
type jsonLoader struct {
	deps    []Dependency
	loaded  map[string]any
	objects int
}

func (l *jsonLoader) Load(url string) (any, error) {
	var best Dependency
	for _, d := range l.deps {
		name := strings.TrimLeft(strings.TrimSuffix(d.Name, "#"), "./")
		if (url == name || strings.HasSuffix(url, "/"+name)) && len(name) > len(best.Name) {
			best = Dependency{name, d.Text}
		}
	}
	if best.Name == "" {
		return nil, errors.New("it is not among the schema's references")
	}
	if len(l.loaded) > MaxDependencies {
		return nil, fmt.Errorf("more than %d referenced documents", MaxDependencies)
	}
	tree, err := ParseTree(best.Text)
	if err != nil {
		return nil, err
	}
	if l.objects += countObjects(tree); l.objects > maxJSONObjects {
		return nil, fmt.Errorf("schema too large: %d objects, the limit is %d", l.objects, maxJSONObjects)
	}
	l.loaded[url] = tree
	return jsonschema.UnmarshalJSON(strings.NewReader(best.Text))
}

// maxJSONObjects bounds the time of compilation, which is quadratic in the number of subschemas.
const maxJSONObjects = 10_000

func countObjects(v any) (n int) {
	switch v := v.(type) {
	case bool:
		return 1
	case []any:
		for _, e := range v {
			n += countObjects(e)
		}
	case Object:
		n++
		for _, m := range v {
			n += countObjects(m.Value)
		}
	}
	return n
}

// Text returns the schema without white space. Normalization sorts the members of its objects.
func (j *JSON) Text(normalize bool) string {
	if normalize {
		return treeText(sortedTree(j.Tree))
	}
	return treeText(j.Tree)
}

// Identity is the same as Text.
func (j *JSON) Identity(normalize bool) string { return j.Text(normalize) }
