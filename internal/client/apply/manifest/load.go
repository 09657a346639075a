package manifest

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Sources is what a Loader needs to read what files refer to.
type Sources struct {
	ReadFile  func(path string) ([]byte, error)
	LookupEnv func(name string) (string, bool)
	// SecretsDir has a directory for each Kubernetes Secret, with a file for each of its keys. It may be empty.
	SecretsDir string
	// Encoding is that of the files that are not Unicode. It may be empty.
	Encoding string
	// ParseView parses a statement that creates a view or a table.
	ParseView func(statement string) (View, error)
	Warn      func(text string)
}

// A Loader collects the resources of several files.
type Loader struct {
	sources Sources
	set     *Set
	errs    []error
	// texts has the files that were referred to, so that many references to one share its memory.
	texts map[string]string
	// origins has the first value of each property in which the resources of one Strimzi cluster agree.
	origins map[string]origin
}

// NewLoader returns a Loader without resources.
func NewLoader(sources Sources) *Loader {
	return &Loader{sources: sources, set: NewSet(), texts: map[string]string{}, origins: map[string]origin{}}
}

// Load adds the resources of a file. Relative paths in it start at the directory of name.
func (l *Loader) Load(name string, content []byte) {
	f := &file{Loader: l, name: name}
	if err := f.load(content); err != nil {
		l.errs = append(l.errs, err)
	}
}

// load returns the errors after which the rest of the file cannot be read.
func (f *file) load(content []byte) error {
	text, err := f.decode(content)
	if err != nil {
		return fmt.Errorf("%s: %w", f.name, err)
	}
	if err := checkEntries(f.name, text); err != nil {
		return err
	}

	text = withoutJSONEscapes(text)

	aliases := aliasMeter{name: f.name, sizes: map[*yaml.Node]int{}}
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	for {
		var document yaml.Node
		if err := decoder.Decode(&document); errors.Is(err, io.EOF) {
			return f.checkBlank(text)
		} else if err != nil {
			return syntaxError(f.name, text, err)
		}
		if _, err := aliases.measure(&document); err != nil {
			return err
		}
		for _, root := range document.Content {
			f.document(root)
		}
	}
}

// checkBlank rejects a file without content, because the command that was to write it has probably failed.
func (f *file) checkBlank(text []byte) error {
	if f.hasContent {
		return nil
	}
	if !bytes.Contains(text, []byte("#")) {
		return fmt.Errorf("%s is empty; if that is intended, leave it out or put a comment in it", f.name)
	}
	for _, kind := range Kinds() {
		f.set.Empty[kind] = Position{File: f.name, Line: 1}
	}
	return nil
}

// syntaxError moves the line in an error of the YAML library to the usual place.
func syntaxError(name string, text []byte, err error) error {
	message := strings.TrimPrefix(err.Error(), "yaml: ")
	if anchor, found := strings.CutPrefix(message, "unknown anchor '"); found {
		// The library names no line, and the name may be a password that starts with an asterisk.
		before, _, _ := bytes.Cut(text, []byte("*"+strings.TrimSuffix(anchor, "' referenced")))
		return fmt.Errorf(`%s:%d: unknown anchor; put a value that starts with "*" in quotes`,
			name, bytes.Count(before, []byte("\n"))+1)
	}
	line := 1 // the library omits the number of the first line
	if rest, found := strings.CutPrefix(message, "line "); found {
		var number string
		number, message, _ = strings.Cut(rest, ": ")
		line, _ = strconv.Atoi(number) // the library has printed it
	} else if strings.Contains(message, "control characters") || strings.Contains(message, "UTF-8") { // in any line
		return fmt.Errorf("%s: invalid YAML: %s", name, message)
	}
	return fmt.Errorf("%s:%d: invalid YAML: %s%s", name, line, message, syntaxHint(text, line))
}

// syntaxHint names a usual cause that is hard to see. The library may notice it one line early or late.
func syntaxHint(text []byte, line int) string {
	for i, content := range strings.Split(string(text), "\n") {
		switch {
		case i+1 < line-1 || i+1 > line+1:
		case strings.HasPrefix(strings.TrimLeft(content, " "), "\t"):
			return "; indent with spaces, not tabs"
		case strings.Contains(content, "\u00a0"):
			return fmt.Sprintf("; line %d has a no-break space", i+1)
		case strings.HasPrefix(content, "```"):
			return "; remove the Markdown fence"
		}
	}
	return ""
}

// maxErrors is how many errors Result reports.
const maxErrors = 20

// Result returns the resources of all files, or their errors.
func (l *Loader) Result() (*Set, error) {
	if len(l.errs) == 0 {
		l.checkReferences()
	}
	if len(l.errs) == 0 {
		return l.set, nil
	}
	// A node that several aliases name is read several times.
	seen := map[string]bool{}
	errs := slices.DeleteFunc(l.errs, func(err error) bool {
		repeated := seen[err.Error()]
		seen[err.Error()] = true
		return repeated
	})
	if len(errs) > maxErrors {
		errs = append(errs[:maxErrors], fmt.Errorf("and %d more errors", len(errs)-maxErrors))
	}
	return nil, errors.Join(errs...)
}

const (
	registryKey = "registry"
	// extensionPrefix starts the top-level keys that are ignored, so that they can hold anchors.
	extensionPrefix = "x-"
	// supplementKey marks a document that a tool adds to the user's files. It must not hide that those lack a kind.
	supplementKey = "x-ottla-supplement"
)

func (f *file) document(root *yaml.Node) {
	top := f.object(root, "a document")
	for key := range top.values {
		f.hasContent = f.hasContent || !strings.HasPrefix(key, extensionPrefix)
	}
	f.hasContent = f.hasContent || top.broken
	if top.has("apiVersion") || top.has("kind") {
		f.kubernetes(top)
		return
	}
	readers := map[Kind]func(*yaml.Node){
		Topics:     f.topic,
		Brokers:    f.broker,
		Groups:     f.group,
		Users:      f.user,
		ACLs:       f.acl,
		Roles:      f.role,
		Quotas:     f.quota,
		Schemas:    f.subject,
		Connectors: f.connector,
		Views:      f.view,
	}
	for _, entry := range f.fields(root, top.what) {
		key := entry.key.Value
		switch read := readers[Kind(key)]; {
		case read != nil:
			// A key without a value is more likely a truncated file or an empty template than an empty list.
			if top.has(key) && !top.has(supplementKey) {
				f.set.Declared[Kind(key)] = true
			}
			items := top.list(key)
			if len(items) == 0 {
				f.set.Empty[Kind(key)] = f.position(entry.key)
			}
			for _, item := range items {
				read(item)
			}
		case key == registryKey:
			f.registry(entry.value)
		case !strings.HasPrefix(key, extensionPrefix):
			f.fail(entry.key, "unknown key %q; %s", keyName(entry.key), suggest(key, topLevelKeys()))
		}
	}
}

func topLevelKeys() (keys []string) {
	for _, kind := range Kinds() {
		keys = append(keys, string(kind))
	}
	return append(keys, string(Roles), registryKey)
}

// claim records where a resource is defined, and reports whether it is the first definition.
func (f *file) claim(n *yaml.Node, kind Kind, name string) bool {
	key := Key{Kind: kind, Name: name}
	if first, taken := f.set.Positions[key]; taken {
		f.fail(n, "duplicate %s; it is also at %s", key, first)
		return false
	}
	f.set.Positions[key] = f.position(n)
	return true
}

// readText returns a file that this one refers to, as UTF-8.
func (f *file) readText(path string) (string, error) {
	if !filepath.IsAbs(path) {
		path = filepath.Join(filepath.Dir(f.name), path)
	}
	return f.readTextAt(path)
}

func (f *file) readTextAt(path string) (string, error) {
	if text, known := f.texts[path]; known {
		return text, nil
	}
	content, err := f.sources.ReadFile(path)
	if err != nil {
		return "", err
	}
	text, err := f.decode(content)
	if err != nil {
		return "", fmt.Errorf("%s: %w", path, err)
	}
	f.texts[path] = string(text)
	return f.texts[path], nil
}

// secret resolves a reference: {env: NAME} or {file: PATH}.
func (f *file) secret(n *yaml.Node, what string) string {
	if n.Kind != yaml.MappingNode {
		f.fail(n, "%s must be a reference, so that the file holds no secret: {env: NAME} or {file: PATH}", what)
		return ""
	}
	o := f.object(n, "the reference of "+what, "env", "file")
	variable := o.text("env")
	path := o.text("file")
	switch {
	case o.broken:
		return ""
	case (variable == "") == (path == ""):
		f.fail(n, "the reference of %s needs either env or file", what)
		return ""
	case variable != "":
		value, _ := f.sources.LookupEnv(variable)
		if value == "" { // CI systems set the variable of a missing secret to the empty string
			f.fail(n, "%s: the environment variable %s is not set, or empty", what, variable)
		}
		return value
	}
	text, err := f.readText(path)
	return f.secretFile(n, what, text, err)
}

// secretFile checks the result of reading a secret, and drops the line end that editors and echo add.
func (f *file) secretFile(n *yaml.Node, what, text string, err error) string {
	if line, found := strings.CutSuffix(text, "\n"); found {
		text = strings.TrimSuffix(line, "\r")
	}
	if err != nil {
		f.fail(n, "%s: %v", what, err)
	} else if text == "" {
		f.fail(n, "%s: the file is empty", what)
	}
	return text
}
