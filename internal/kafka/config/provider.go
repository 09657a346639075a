package config

import (
	"errors"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
)

// Sources supplies the data for ${…} references. This package does no I/O, so the caller provides
// both functions. If one is nil, references that need it are errors.
type Sources struct {
	Env      func(name string) (string, bool)  // looks up an environment variable
	ReadFile func(name string) ([]byte, error) // reads a whole file
}

// Class names of Kafka's built-in config providers. A properties file can declare them under any
// name.
const (
	envProvider  = "org.apache.kafka.common.config.provider.EnvVarConfigProvider"
	fileProvider = "org.apache.kafka.common.config.provider.FileConfigProvider"
	dirProvider  = "org.apache.kafka.common.config.provider.DirectoryConfigProvider"
)

// provider is one entry of config.providers.
type provider struct {
	name  string
	from  Sources
	class string
	only  *regexp.Regexp // variables that an env provider may read; nil for all
	paths []string       // directories that a file or directory provider may read; nil for all
	files map[string]map[string]string

	escapeJAAS bool // values are escaped for a quoted JAAS option
}

// Resolve replaces config provider references with their values (KIP-297):
//
//	${env:NAME}       an environment variable
//	${file:path:key}  a key of another properties file
//	${dir:path:file}  a whole file, such as a mounted Kubernetes secret
//
// Only references to providers declared in config.providers are replaced; others are left
// unchanged, except in a secret: see resolveSecret. The class may be omitted for a provider named env,
// file, directory or dir. A reference that cannot be resolved is an error. Kafka uses the reference
// itself as the value instead, which is dangerous for a password. Errors never contain resolved values.
func Resolve(props map[string]string, from Sources) (map[string]string, error) {
	providers, errs := declaredProviders(props, from)
	out := maps.Clone(props)
	if out == nil {
		out = make(map[string]string)
	}
	for _, key := range slices.Sorted(maps.Keys(props)) {
		if strings.HasPrefix(key, "config.providers") {
			continue
		}
		text, err := resolve(props[key], providers)
		if err == nil && HasReference(props[key]) && isSecret(key) {
			text, err = resolveSecret(key, props, providers, from)
			// A node can run and write backups without this key, so it keeps the reference for BackupKey to reject.
			if err != nil && key == string(OttlaBackupKey) {
				continue
			}
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", key, err))
		}
		out[key] = text
	}
	if len(errs) > 0 {
		return nil, errors.Join(errs...)
	}
	return out, nil
}

// declaredProviders returns the valid providers in config.providers by name, and an error for each
// invalid one.
func declaredProviders(props map[string]string, from Sources) (providers map[string]*provider, errs []error) {
	providers = make(map[string]*provider)
	for _, name := range splitList(strings.TrimSpace(props["config.providers"])) {
		p, err := newProvider(name, props, from)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		providers[name] = p
	}
	return providers, errs
}

func newProvider(name string, props map[string]string, from Sources) (*provider, error) {
	prefix := "config.providers." + name + "."
	p := &provider{name: name, from: from, class: strings.TrimSpace(props[prefix+"class"])}
	if p.class == "" {
		p.class = builtInProviders()[name]
	}
	switch p.class {
	case envProvider, fileProvider, dirProvider:
	default:
		return nil, &ValueError{
			Key:   prefix + "class",
			Value: p.class,
			Want:  fmt.Sprintf("must be one of: %s, %s, %s", envProvider, fileProvider, dirProvider),
		}
	}
	if text := props[prefix+"param.allowlist.pattern"]; text != "" {
		re, err := regexp.Compile("^(?:" + text + ")$")
		if err != nil {
			return nil, &ValueError{Key: prefix + "param.allowlist.pattern", Value: text, Want: err.Error()}
		}
		p.only = re
	}
	for _, dir := range splitList(strings.TrimSpace(props[prefix+"param.allowed.paths"])) {
		if !path.IsAbs(dir) {
			return nil, &ValueError{Key: prefix + "param.allowed.paths", Value: dir, Want: "paths must be absolute"}
		}
		p.paths = append(p.paths, path.Clean(dir))
	}
	switch escape := strings.TrimSpace(props[prefix+"param.ottla.escape"]); escape {
	case "":
	case "jaas":
		p.escapeJAAS = true
	default:
		return nil, &ValueError{Key: prefix + "param.ottla.escape", Value: escape, Want: "must be jaas"}
	}
	return p, nil
}

// resolve replaces each ${provider:path:key} in text. Substituted text is not scanned again.
func resolve(text string, providers map[string]*provider) (string, error) {
	var out strings.Builder
	for {
		start := strings.Index(text, "${")
		if start < 0 {
			break
		}
		length := strings.IndexByte(text[start:], '}')
		if length < 0 {
			break
		}
		name, ref, ok := strings.Cut(text[start+2:start+length], ":")
		p := providers[name]
		if !ok || p == nil { // not a declared provider: keep the "${" and continue after it
			out.WriteString(text[:start+2])
			text = text[start+2:]
			continue
		}
		got, err := p.get(ref)
		if err != nil {
			return "", fmt.Errorf("${%s:%s}: %w", name, ref, err)
		}
		if p.escapeJAAS {
			got = jaasOption(got)
		}
		out.WriteString(text[:start])
		out.WriteString(got)
		text = text[start+length+1:]
	}
	out.WriteString(text)
	return out.String(), nil
}

// jaasOption returns a password as it must be written between the quotes of a JAAS option. It drops
// one line end, which editors and echo add to a file.
func jaasOption(password string) string {
	if line, ok := strings.CutSuffix(password, "\n"); ok {
		password = strings.TrimSuffix(line, "\r")
	}
	// Load would take an unescaped ${ for a reference that was not resolved.
	escape := strings.NewReplacer(`\`, `\\`, `"`, `\"`, `'`, `\'`, "\n", `\n`, "\r", `\r`, "${", `$\{`)
	return escape.Replace(password)
}

func (p *provider) get(ref string) (string, error) {
	where, key, two := strings.Cut(ref, ":")
	switch {
	case p.class == envProvider && two:
		return "", errors.New("expected only an environment variable name")
	case p.class == envProvider:
		return p.env(where)
	case !two:
		return "", errors.New("expected a path and a key")
	case p.class == fileProvider:
		return p.fileKey(where, key)
	}
	if key == "" || key != path.Base(key) || key == ".." || key == "." {
		return "", fmt.Errorf("invalid file name %q", key)
	}
	b, err := p.read(path.Join(where, key))
	return string(b), err
}

func (p *provider) env(name string) (string, error) {
	if p.from.Env == nil {
		return "", errors.New("environment variables are not available in this context")
	}
	if p.only != nil && !p.only.MatchString(name) {
		return "", fmt.Errorf("variable not allowed by config.providers.%s.param.allowlist.pattern", p.name)
	}
	v, ok := p.from.Env(name)
	if !ok {
		return "", errors.New("environment variable is not set")
	}
	return v, nil
}

func (p *provider) fileKey(name, key string) (string, error) {
	keys, ok := p.files[name]
	if !ok {
		b, err := p.read(name)
		if err != nil {
			return "", err
		}
		if keys, err = ParseProperties(b); err != nil {
			return "", errors.New("the file is not a properties file") // the parse error could quote secrets
		}
		if p.files == nil {
			p.files = make(map[string]map[string]string)
		}
		p.files[name] = keys
	}
	v, ok := keys[key]
	if !ok {
		return "", errors.New("key not found in the file")
	}
	return v, nil
}

func (p *provider) read(name string) ([]byte, error) {
	if p.from.ReadFile == nil {
		return nil, errors.New("files cannot be read in this context")
	}
	clean := path.Clean(name)
	if p.paths != nil && !slices.ContainsFunc(p.paths, func(dir string) bool {
		return clean == dir || strings.HasPrefix(clean, strings.TrimSuffix(dir, "/")+"/")
	}) {
		return nil, fmt.Errorf("path not allowed by config.providers.%s.param.allowed.paths", p.name)
	}
	return p.from.ReadFile(clean)
}
