package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/apply/manifest"
)

// maxManifestBytes limits a file of `ottla apply`, and each file that it refers to.
const maxManifestBytes = 64 << 20

func readLimited(name string, r io.Reader) ([]byte, error) {
	content, err := io.ReadAll(io.LimitReader(r, maxManifestBytes+1))
	if err == nil && len(content) > maxManifestBytes {
		err = fmt.Errorf("%s: the file is larger than %d MiB", name, maxManifestBytes>>20)
	}
	return content, err
}

// manifestFiles finds and reads the files of `ottla apply`.
type manifestFiles struct {
	// seen has the real paths of the files and directories that were read, as resources or through a reference.
	seen map[string]bool
}

// visit reports whether a path is seen for the first time.
func (m *manifestFiles) visit(path string) bool {
	if resolved, err := filepath.EvalSymlinks(path); err == nil { // a pipe has no such path
		path = resolved
	}
	if absolute, err := filepath.Abs(path); err == nil {
		path = absolute
	}
	first := !m.seen[path]
	m.seen[path] = true
	return first
}

func (m *manifestFiles) read(path string) ([]byte, error) {
	m.visit(path)
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return readLimited(path, f)
}

// below returns the YAML and JSON files below a directory. It skips hidden entries and follows links, which is what
// the volume of a ConfigMap needs.
func (m *manifestFiles) below(dir string) (paths []string, _ error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	for _, entry := range entries {
		if strings.HasPrefix(entry.Name(), ".") {
			continue
		}
		path := filepath.Join(dir, entry.Name())
		info, err := os.Stat(path)
		if err != nil {
			return nil, err
		}
		if !info.IsDir() && slices.Contains([]string{".yaml", ".yml", ".json"}, strings.ToLower(filepath.Ext(path))) {
			paths = append(paths, path)
		}
		if info.IsDir() && m.visit(path) {
			nested, err := m.below(path)
			if err != nil {
				return nil, err
			}
			paths = append(paths, nested...)
		}
	}
	return paths, nil
}

// expand replaces the directories among the arguments by their files. JSON files come last, because the others may
// refer to them as schemas.
func (m *manifestFiles) expand(arguments []string) ([]string, error) {
	var paths, jsonPaths []string
	for _, argument := range arguments {
		if info, err := os.Stat(argument); argument == "-" || err != nil || !info.IsDir() {
			paths = append(paths, argument)
			continue
		}
		if !m.visit(argument) {
			continue
		}
		found, err := m.below(argument)
		if err != nil {
			return nil, err
		}
		if len(found) == 0 {
			return nil, fmt.Errorf("the directory %s has no .yaml, .yml or .json files", argument)
		}
		for _, path := range found {
			if strings.EqualFold(filepath.Ext(path), ".json") {
				jsonPaths = append(jsonPaths, path)
			} else {
				paths = append(paths, path)
			}
		}
	}
	return append(paths, jsonPaths...), nil
}

func (a *applyCommand) load(ctx context.Context, arguments []string) (*manifest.Set, error) {
	files := &manifestFiles{seen: map[string]bool{}}
	paths, err := files.expand(arguments)
	if err != nil {
		return nil, err
	}
	sources := manifest.Sources{
		ReadFile:   files.read,
		LookupEnv:  os.LookupEnv,
		SecretsDir: a.secretsDir,
		Encoding:   a.encoding,
		ParseView: func(string) (manifest.View, error) {
			return manifest.View{}, errors.New("this binary was built without SQL (-tags core); use the full build")
		},
		Warn: func(text string) { a.host.Warn("%s", text) },
	}
	if services, ok := a.host.Services.(command.ApplyServices); ok {
		sources.ParseView = services.ParseView
	}
	loader := manifest.NewLoader(sources)
	for _, path := range paths {
		var content []byte
		switch {
		case path == "-":
			path = "stdin"
			content, err = readLimited(path, command.CancelableReader(ctx, a.host.In))
		case files.visit(path):
			content, err = files.read(path)
		default:
			continue
		}
		if err != nil {
			return nil, err
		}
		loader.Load(path, content)
	}
	set, err := loader.Result()
	if err == nil && len(set.Declared) == 0 && len(set.Positions) == 0 && len(set.Unmanaged) == 0 {
		return nil, errors.New("the files have no resources")
	}
	return set, err
}
