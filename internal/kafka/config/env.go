package config

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Environment is a node's configuration as the environment variables of Apache Kafka's container
// images define it: those of apache/kafka, Confluent's cp-kafka and Bitnami.
type Environment struct {
	// Properties holds the broker properties, including those of the underlying file.
	Properties map[string]string
	// Bitnami reports whether the variables follow the conventions of Bitnami's image.
	Bitnami bool

	// ClusterID, InitialControllers and Users are used to format empty log directories.
	ClusterID          string
	InitialControllers string
	Users              []ScramUser

	// JAASFile is the JAAS file to use if KAFKA_OPTS names none.
	JAASFile string
	// JavaOptions replaces KAFKA_OPTS if it is not nil. It is the content of Bitnami's KAFKA_OPTS_FILE.
	JavaOptions *string
	// Warnings names the variables that have no effect, and unsafe defaults.
	Warnings []string
}

// ScramUser is a SCRAM credential that a new cluster starts with.
type ScramUser struct{ Mechanism, Name, Password string }

// variables holds environment variables by name.
type variables map[string]string

// envReader collects an Environment and the errors in it.
type envReader struct {
	Environment
	vars     variables
	readFile func(name string) ([]byte, error)
	errs     []error
}

// Paths that the apache/kafka and Confluent images give a meaning.
const (
	mountedFile = "/mnt/shared/config/server.properties"
	secretsDir  = "/etc/kafka/secrets/" //nolint:gosec // a directory, not a credential
)

// ReadEnvironment applies environ, a list of NAME=value, to the properties of a file. If file is
// empty, it uses the server.properties that is mounted where the images expect one, if any. The
// variables are not overridden by anything that is derived from them.
func ReadEnvironment(
	environ []string, file map[string]string, readFile func(name string) ([]byte, error),
) (*Environment, error) {
	r := &envReader{vars: parseVariables(environ), readFile: readFile}
	r.Properties = make(map[string]string)
	maps.Copy(r.Properties, file)
	if r.Bitnami = r.vars.isBitnami(); r.Bitnami {
		r.bitnamiSecrets()
		r.bitnamiOptions()
	}
	if len(file) == 0 {
		if (r.Bitnami || r.vars["KAFKA_PROCESS_ROLES"] == "") && r.bitnamiMounted() {
			return r.result()
		}
		r.mount(mountedFile)
	}
	switch {
	case !r.Bitnami:
		r.apache()
	case r.Properties["process.roles"] != "": // Bitnami's defaults and users would change what a complete file means
		r.bitnamiOverFile()
	default:
		r.bitnami()
		r.rejectMissingPasswords()
	}
	return r.result()
}

func (r *envReader) result() (*Environment, error) {
	for _, name := range []string{"KAFKA_CFG_CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID", "KAFKA_CLUSTER_ID", "CLUSTER_ID"} {
		// The other images ignore Bitnami's names, so those lose to CLUSTER_ID, except on Bitnami.
		id := strings.TrimSpace(r.vars[name])
		if id != "" && (name != "CLUSTER_ID" || !r.Bitnami || r.ClusterID == "") {
			r.ClusterID = id
		}
	}
	r.InitialControllers = r.vars["KAFKA_INITIAL_CONTROLLERS"]
	if r.Properties["zookeeper.connect"] != "" && r.Properties["process.roles"] == "" {
		// With the single-node defaults, each broker of such a cluster would start a cluster of its own.
		r.errs = append(r.errs, errors.New("zookeeper.connect is set and process.roles is not: "+removed["zookeeper."]))
	}
	return &r.Environment, errors.Join(r.errs...)
}

func parseVariables(environ []string) variables {
	vars := make(variables)
	for _, v := range environ {
		name, val, _ := strings.Cut(v, "=")
		vars[name] = val
	}
	return vars
}

// mount adds the properties of a file, and reports whether it exists.
func (r *envReader) mount(name string) bool {
	text, err := r.readFile(name)
	if err != nil {
		if !isMissing(err) {
			r.errs = append(r.errs, err)
		}
		return false
	}
	props, err := ParseProperties(text)
	if err != nil {
		r.errs = append(r.errs, fmt.Errorf("%s: %w", name, err))
	}
	maps.Copy(r.Properties, props)
	return true
}

// PropertyVariables returns the sorted names of the variables in environ that container images turn
// into properties. It omits those that a value in props refers to.
func PropertyVariables(environ []string, props map[string]string) []string {
	return parseVariables(environ).properties(props)
}

func (vars variables) properties(props map[string]string) (names []string) {
	values := strings.Join(slices.AppendSeq(slices.Collect(maps.Values(props)), maps.Values(vars)), "\n")
	for _, name := range slices.Sorted(maps.Keys(vars)) {
		rest, ok := strings.CutPrefix(name, "KAFKA_")
		_, known := Lookup(propertyName(strings.TrimPrefix(rest, "CFG_")))
		if ok && (known || !forTheImage(rest) && !vars.isServiceLink(name) && !strings.Contains(values, ":"+name+"}")) {
			names = append(names, name)
		}
	}
	return names
}

// forTheImage reports whether the variable KAFKA_<name> configures the JVM, logging or formatting
// instead of the broker.
func forTheImage(name string) bool {
	switch name {
	case "HOME", "VERSION", "DEBUG", "DATA_DIRS", "CLUSTER_ID", "CFG_CLUSTER_ID", "KRAFT_CLUSTER_ID",
		"INITIAL_CONTROLLERS":
		return true
	}
	return strings.HasSuffix(name, "OPTS") || strings.HasPrefix(name, "JMX_") || strings.Contains(name, "LOG4J_")
}

// isServiceLink reports whether Kubernetes or a Docker link set a variable, for a service whose name
// starts with "kafka".
func (vars variables) isServiceLink(name string) bool {
	val := vars[name]
	if strings.Contains(name, "_PORT") && (strings.HasPrefix(val, "tcp://") || strings.HasPrefix(val, "udp://")) {
		return true
	}
	return strings.HasSuffix(name, "_SERVICE_HOST") || strings.Contains(name, "_SERVICE_PORT") ||
		strings.Contains(name, "_PORT_") && (strings.Contains(name, "_TCP") || strings.Contains(name, "_UDP"))
}

// propertyName converts the part of a variable's name after its prefix: _ is a dot, __ an
// underscore and ___ a hyphen.
func propertyName(name string) string {
	return strings.NewReplacer("___", "-", "__", "_", "_", ".").Replace(strings.ToLower(name))
}

// set sets a property to the value of a variable. The images write the value into a properties
// file as it is, so backslash escapes and line continuations apply. A line break without a
// backslash, which would end the value there, is kept.
func (r *envReader) set(key, variable, val string) {
	lines := strings.Split(strings.TrimRight(strings.ReplaceAll(val, "\r\n", "\n"), "\n"), "\n")
	var text strings.Builder
	for i, line := range lines {
		line = strings.TrimLeft(line, blanks)
		switch {
		case backslashes(line)%2 == 1:
			text.WriteString(line[:len(line)-1])
		case i < len(lines)-1:
			text.WriteString(line + "\n")
		default:
			text.WriteString(line)
		}
	}
	out, err := unescape(text.String())
	if err != nil {
		r.errs = append(r.errs, fmt.Errorf("%s: %w", variable, err))
	}
	r.Properties[key] = out
}

// apache applies the variables as the apache/kafka and Confluent images do.
func (r *envReader) apache() {
	var ignored []string
	for _, name := range r.vars.properties(r.Properties) {
		switch rest := strings.TrimPrefix(name, "KAFKA_"); {
		case strings.HasPrefix(rest, "CFG_"):
			ignored = append(ignored, name)
		case rest == "ADVERTISED_LISTENERS" && r.vars[name] == "":
		default:
			r.set(propertyName(rest), name, r.vars[name])
		}
	}
	if len(ignored) > 0 {
		r.Warnings = append(r.Warnings, "ignoring "+strings.Join(ignored, ", ")+
			": with KAFKA_PROCESS_ROLES, variables are named as in the apache/kafka image, without CFG_")
	}
	if advertised := r.vars["KAFKA_ADVERTISED_LISTENERS"]; advertised != "" && r.Properties["listeners"] == "" {
		r.Properties["listeners"] = onAllInterfaces(advertised)
	}
	r.secretFiles()
}

// onAllInterfaces replaces the host of each listener with 0.0.0.0.
func onAllInterfaces(listeners string) string {
	list := splitList(listeners)
	for i, text := range list {
		if l, err := parseListener(text); err == nil {
			l.Host = "0.0.0.0"
			list[i] = l.String()
		}
	}
	return strings.Join(list, ",")
}

// secretFiles replaces the properties that name files in /etc/kafka/secrets with the locations and
// passwords of the keystore and truststore. The images do so only if an advertised listener's name
// ends in SSL, and for the truststore only with client authentication; the files are then required
// and take precedence. Otherwise they are used if they exist and the property is not set.
func (r *envReader) secretFiles() {
	keys := strings.Contains(r.vars["KAFKA_ADVERTISED_LISTENERS"], "SSL://")
	trust := keys && strings.Contains(r.vars["KAFKA_SSL_CLIENT_AUTH"], "requ")
	for _, f := range []struct {
		from, to string
		required bool
	}{
		{"ssl.keystore.filename", "ssl.keystore.location", keys},
		{"ssl.keystore.credentials", "ssl.keystore.password", keys},
		{"ssl.key.credentials", "ssl.key.password", keys},
		{"ssl.truststore.filename", "ssl.truststore.location", trust},
		{"ssl.truststore.credentials", "ssl.truststore.password", trust},
	} {
		variable := "KAFKA_" + strings.ToUpper(strings.ReplaceAll(f.from, ".", "_"))
		name := r.vars[variable]
		if name == "" {
			continue
		}
		text, err := r.readFile(secretsDir + name)
		switch {
		case err != nil && f.required:
			r.errs = append(r.errs, fmt.Errorf("%s: %w", variable, err))
		case err != nil:
			continue // Load warns of the property
		case !f.required && r.Properties[f.to] != "":
		case strings.HasSuffix(f.to, ".location"):
			r.Properties[f.to] = secretsDir + name
		default:
			r.set(f.to, variable, string(text))
		}
		delete(r.Properties, f.from)
	}
}
