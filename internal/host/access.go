package host

import (
	"maps"
	"net/url"
	"os"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/worker"
)

// Protected are the files that would give a connector the rights of a node or a service.
type Protected struct {
	Secret  []string                       // reading them would
	trusted []string                       // writing them would
	store   func() (dir, clusterID string) // see worker.Access
}

// add adds the files that resolved properties name.
func (p *Protected) add(props Properties) {
	for name, value := range props {
		value = strings.TrimSpace(value)
		switch {
		case strings.HasSuffix(name, "ssl.keystore.location"):
			p.Secret = append(p.Secret, value)
		case strings.HasSuffix(name, "ssl.truststore.location"):
			p.trusted = append(p.trusted, value)
		case strings.HasSuffix(name, "sasl.oauthbearer.token.endpoint.url"):
			p.Secret = append(p.Secret, fileOf(value))
		case strings.HasSuffix(name, "sasl.oauthbearer.jwks.endpoint.url"):
			p.trusted = append(p.trusted, fileOf(value))
		case strings.HasSuffix(name, "sasl.jaas.config"):
			if login, err := config.ParseJAAS(value); err == nil {
				p.add(login.Options)
			}
		}
	}
}

// addFile adds a properties file, the files that it names, and those that its references read.
func (p *Protected) addFile(name string) {
	p.Secret = append(p.Secret, name)
	raw, _ := ReadProperties(name) // the service that uses the file reports its errors
	props, referenced, _ := raw.resolve()
	p.Secret = append(p.Secret, referenced...)
	p.add(props)
}

// fileOf returns the path of a file: URL, or "".
func fileOf(address string) string {
	if u, err := url.Parse(address); err == nil && u.Scheme == "file" {
		return u.Path + u.Opaque
	}
	return ""
}

// access returns what the connectors of a worker may use. props are its resolved properties, and
// referenced the files that their references read. Connectors may share such a file with the
// worker, but only if the list of allowed paths names the file itself.
func (p Protected) access(props Properties, referenced []string) worker.Access {
	p.Secret = slices.Clone(p.Secret)
	p.trusted = slices.Clone(p.trusted)
	p.add(props)
	allowed := props.List("ottla.connect.allowed.paths")
	for _, name := range referenced {
		if !slices.ContainsFunc(allowed, func(other string) bool { return sameFile(name, other) }) {
			p.Secret = append(p.Secret, name)
		}
	}
	return worker.Access{
		Paths:       allowed,
		Env:         props.List("ottla.connect.allowed.env"),
		Denied:      p.Secret,
		Truststores: p.trusted,
		Store:       p.store,
	}
}

func sameFile(a, b string) bool {
	first, err := os.Stat(a)
	if err != nil {
		return false
	}
	second, err := os.Stat(b)
	return err == nil && os.SameFile(first, second)
}

// resolve returns a copy with references replaced, and the files that they read.
func (p Properties) resolve() (_ Properties, files []string, _ error) {
	all := Properties{"config.providers": "env,file,directory"}
	maps.Copy(all, p)
	resolved, err := config.Resolve(all, config.Sources{Env: os.LookupEnv, ReadFile: func(name string) ([]byte, error) {
		files = append(files, name)
		return readFile(name)
	}})
	return resolved, files, err
}
