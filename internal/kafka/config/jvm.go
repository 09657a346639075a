package config

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/text/finding"
)

// JVM holds the settings that Apache Kafka takes from Java system properties instead of its own
// properties. The zero value has none.
type JVM struct {
	// Properties holds the -Dname=value options.
	Properties map[string]string

	jaas    map[string][]*LoginModule // sections of the JAAS file, by name
	jaasErr error                     // why the JAAS file cannot be used; it matters only if the file is needed
}

// JAASFileProperty is the Java system property that names the JAAS file.
const JAASFileProperty = "java.security.auth.login.config"

// ReadJVM reads the Java system properties in the environment, and the JAAS file that they name.
// As in Kafka's start scripts, KAFKA_OPTS takes precedence over JAVA_TOOL_OPTIONS.
func ReadJVM(from Sources) JVM {
	j := JVM{Properties: make(map[string]string)}
	for _, name := range []string{"JAVA_TOOL_OPTIONS", "KAFKA_OPTS"} {
		options, _ := from.Env(name)
		for option := range strings.FieldsSeq(options) {
			if rest, ok := strings.CutPrefix(strings.Trim(option, `"'`), "-D"); ok {
				key, val, _ := strings.Cut(rest, "=")
				j.Properties[key] = strings.Trim(val, `"'`)
			}
		}
	}
	if name := j.JAASFile(); name != "" {
		text, err := from.ReadFile(name)
		if err == nil {
			j.jaas, err = parseJAASFile(strings.TrimPrefix(string(text), "\ufeff"))
		}
		if err != nil {
			j.jaasErr = fmt.Errorf("JAAS file %s (-D%s): %w", name, JAASFileProperty, err)
		}
	}
	return j
}

// JAASFile returns the path of the JAAS file, or "". Java also accepts a file: URL, and a second =
// before the name.
func (j JVM) JAASFile() string {
	name := strings.TrimPrefix(j.Properties[JAASFileProperty], "=")
	return strings.TrimPrefix(strings.TrimPrefix(name, "file://"), "file:")
}

// Load is like the function Load, for a node with these system properties.
func (j JVM) Load(props map[string]string) (*Config, []finding.Finding, error) {
	return load(props, j, false)
}

// JVM returns the node's Java system properties.
func (c *Config) JVM() JVM { return c.jvm }

// ClientLogin returns the login module for a mechanism in the JAAS file's KafkaClient section, or
// nil if there is none.
func (j JVM) ClientLogin(mechanism string) (*LoginModule, error) {
	login := j.login(j.jaas["KafkaClient"], mechanism)
	if login != nil && login.unresolved != nil {
		return nil, login.unresolved
	}
	return login, j.jaasErr
}

// serverSection returns the modules of the section that applies to a listener.
func (j JVM) serverSection(listener string) []*LoginModule {
	if own, ok := j.jaas[strings.ToLower(listener)+".KafkaServer"]; ok {
		return own
	}
	return j.jaas["KafkaServer"]
}

// login merges the modules of a section that belong to a mechanism. As in Kafka, the first value of
// an option wins, and the user name and password may come from another mechanism's module. It
// returns nil if the section has no such module.
func (j JVM) login(section []*LoginModule, mechanism string) *LoginModule {
	out := &LoginModule{Class: loginClasses[mechanism], Options: make(map[string]string)}
	found := false
	for _, m := range slices.Backward(section) {
		if m.Class == out.Class {
			found = true
			maps.Copy(out.Options, m.Options)
		}
	}
	if !found {
		return nil
	}
	i := slices.IndexFunc(section, func(m *LoginModule) bool { return m.Options["username"] != "" })
	if i >= 0 && out.Options["username"] == "" && mechanism != GSSAPI {
		out.Options["username"] = section[i].Options["username"]
		out.Options["password"] = section[i].Options["password"]
	}
	for key, val := range out.Options {
		out.Options[key] = j.expand(val)
	}
	out.unresolved = unresolvedOption(out.Options)
	return out
}

// expand replaces ${name} with a system property, as Java does in a JAAS file. Other references are
// kept.
func (j JVM) expand(val string) string {
	for name, text := range j.Properties {
		val = strings.ReplaceAll(val, "${"+name+"}", text)
	}
	return val
}

// whyNoLogin explains why the JAAS file does not supply a listener's login module for a mechanism.
func (j JVM) whyNoLogin(listener, mechanism string) string {
	section := j.serverSection(listener)
	switch {
	case j.JAASFile() == "":
		return "or name a JAAS file with a KafkaServer section in KAFKA_OPTS=-D" + JAASFileProperty + "=FILE"
	case j.jaasErr != nil:
		return "cannot use the " + j.jaasErr.Error()
	case len(section) == 0:
		return fmt.Sprintf("the JAAS file %s has no section KafkaServer or %s.KafkaServer",
			j.JAASFile(), strings.ToLower(listener))
	}
	var classes []string
	for _, m := range section {
		classes = append(classes, m.Class)
	}
	return fmt.Sprintf("the JAAS file %s has no %s, only %s; other Java login modules cannot be loaded",
		j.JAASFile(), loginClasses[mechanism], strings.Join(classes, ", "))
}

// parseJAASFile parses the sections of a JAAS file:
//
//	KafkaServer { Class required option="value"; … };
func parseJAASFile(text string) (map[string][]*LoginModule, error) {
	if len(text) > MaxFile {
		return nil, fmt.Errorf("file too large: %d bytes, the limit is %d", len(text), MaxFile)
	}
	t := jaasText{left: text, stop: "{}"}
	fail := func(err error) error {
		return fmt.Errorf("line %d: %w", 1+strings.Count(text[:len(text)-len(t.left)], "\n"), err)
	}
	sections := make(map[string][]*LoginModule)
	for t.space(); t.left != ""; t.space() {
		name, ok := t.value()
		if !ok || !t.symbol('{') {
			return nil, fail(errors.New("expected a section, such as KafkaServer { … };"))
		}
		if _, twice := sections[name]; twice {
			return nil, fail(fmt.Errorf("duplicate section %s", name))
		}
		sections[name] = nil
		for !t.symbol('}') {
			m, err := t.module()
			if err != nil {
				return nil, fail(err)
			}
			sections[name] = append(sections[name], m)
		}
		t.symbol(';')
	}
	return sections, nil
}
