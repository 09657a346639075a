package config

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
)

// bitnamiConfigDir is where Bitnami's image keeps its configuration. Files may be mounted there or
// in KAFKA_MOUNTED_CONF_DIR, which takes precedence.
const bitnamiConfigDir = "/opt/bitnami/kafka/config"

// bitnamiAliases lists the names that Bitnami's image also accepts without CFG_, and then prefers.
const bitnamiAliases = `ADVERTISED_LISTENERS AUTO_CREATE_TOPICS_ENABLE BROKER_ID CONTROLLER_QUORUM_VOTERS
	DEFAULT_REPLICATION_FACTOR DELETE_TOPIC_ENABLE INTER_BROKER_LISTENER_NAME LISTENERS LISTENER_SECURITY_PROTOCOL_MAP
	LOG_DIRS LOG_FLUSH_INTERVAL_MESSAGES LOG_FLUSH_INTERVAL_MS LOG_RETENTION_BYTES LOG_RETENTION_HOURS LOG_SEGMENT_BYTES
	MESSAGE_MAX_BYTES NODE_ID NUM_IO_THREADS NUM_NETWORK_THREADS NUM_PARTITIONS NUM_RECOVERY_THREADS_PER_DATA_DIR
	OFFSETS_TOPIC_REPLICATION_FACTOR PROCESS_ROLES SOCKET_RECEIVE_BUFFER_BYTES SOCKET_REQUEST_MAX_BYTES
	SOCKET_SEND_BUFFER_BYTES SSL_ENDPOINT_IDENTIFICATION_ALGORITHM TRANSACTION_STATE_LOG_MIN_ISR
	TRANSACTION_STATE_LOG_REPLICATION_FACTOR ZOOKEEPER_CONNECT`

// bitnamiSettings lists the variables, without KAFKA_, that Bitnami's scripts read. Each can also
// be read from the file that the variable with the suffix _FILE names.
const bitnamiSettings = `CERTIFICATE_PASSWORD CFG_SASL_ENABLED_MECHANISMS CLIENT_PASSWORDS CLIENT_USERS CLUSTER_ID
	CONTROLLER_PASSWORD CONTROLLER_USER INITIAL_CONTROLLERS INTER_BROKER_PASSWORD INTER_BROKER_USER KRAFT_CLUSTER_ID
	MOUNTED_CONF_DIR TLS_CLIENT_AUTH TLS_TRUSTSTORE_FILE TLS_TYPE`

func isMissing(err error) bool { return errors.Is(err, fs.ErrNotExist) }

// isBitnami reports whether the variables were written for Bitnami's image. A stray KAFKA_CFG_
// variable in a complete configuration for another image does not count.
func (vars variables) isBitnami() bool {
	if vars["KAFKA_PROCESS_ROLES"] != "" && vars["KAFKA_CONTROLLER_LISTENER_NAMES"] != "" &&
		vars["KAFKA_CFG_PROCESS_ROLES"] == "" {
		return false
	}
	return slices.ContainsFunc(slices.Collect(maps.Keys(vars)), func(name string) bool {
		return strings.HasPrefix(name, "KAFKA_CFG_")
	})
}

// bitnamiSecrets replaces the _FILE variables with the contents of their files.
func (r *envReader) bitnamiSecrets() {
	for name := range strings.FieldsSeq(bitnamiSettings) {
		name = "KAFKA_" + name
		if file := r.vars[name+"_FILE"]; file != "" {
			text, err := r.readFile(file)
			if err != nil { // Bitnami falls back to its default password
				r.errs = append(r.errs, fmt.Errorf("%s_FILE: %w", name, err))
			}
			r.vars[name] = strings.TrimRight(string(text), "\n")
			delete(r.vars, name+"_FILE")
		}
	}
}

// bitnamiOptions reads KAFKA_OPTS_FILE.
func (r *envReader) bitnamiOptions() {
	const name = "KAFKA_OPTS_FILE"
	if file := r.vars[name]; file != "" {
		text, err := r.readFile(file)
		if err != nil {
			r.errs = append(r.errs, fmt.Errorf("%s: %w", name, err))
		}
		r.JavaOptions = new(string(text))
		delete(r.vars, name)
	}
}

func (r *envReader) bitnamiMountDir() string {
	return cmp.Or(r.vars["KAFKA_MOUNTED_CONF_DIR"], "/bitnami/kafka/config")
}

// bitnamiFile returns the path of a mounted configuration file, or "" if it does not exist.
func (r *envReader) bitnamiFile(name string) string {
	for _, dir := range []string{r.bitnamiMountDir(), bitnamiConfigDir} {
		if _, err := r.readFile(dir + "/" + name); !isMissing(err) {
			return dir + "/" + name
		}
	}
	return ""
}

// bitnamiMounted reads a mounted server.properties, and reports whether there is one. Bitnami's
// image then uses no variables for properties.
func (r *envReader) bitnamiMounted() bool {
	name := r.bitnamiMountDir() + "/server.properties"
	if !r.mount(name) {
		return false
	}
	r.bitnamiOptions()
	r.Bitnami = true
	r.JAASFile = r.bitnamiFile("kafka_jaas.conf")
	for key, val := range r.Properties { // the image copies mounted files into its own directory
		if rest, ok := strings.CutPrefix(val, bitnamiConfigDir+"/"); ok {
			r.Properties[key] = cmp.Or(r.bitnamiFile(rest), val)
		}
	}
	if names := r.vars.properties(r.Properties); len(names) > 0 {
		r.Warnings = append(r.Warnings, "ignoring "+strings.Join(names, ", ")+", because "+name+" is mounted")
	}
	return true
}

// bitnami applies the variables as Bitnami's image does.
func (r *envReader) bitnami() {
	r.bitnamiProperties(false)
	for key, value := range smallMinISRs(r.Properties) {
		r.fallback(key, value)
	}
	r.JAASFile = r.bitnamiFile("kafka_jaas.conf")
	protocols := make(map[string]string)
	for _, entry := range splitList(strings.ToUpper(r.Properties["listener.security.protocol.map"])) {
		name, protocol, _ := strings.Cut(entry, ":")
		protocols[name] = protocol
	}
	listeners := splitList(strings.ToUpper(r.Properties["controller.listener.names"])) // a broker connects to these
	for _, text := range splitList(r.Properties["listeners"]) {
		if l, err := parseListener(text); err == nil && !slices.Contains(listeners, l.Name) {
			listeners = append(listeners, l.Name)
		}
	}
	tls := false
	sasl := false
	for _, name := range listeners {
		protocol := cmp.Or(protocols[name], name)
		if UsesTLS(protocol) {
			tls = true
			r.fallback("listener.name."+strings.ToLower(name)+".ssl.client.auth",
				r.vars["KAFKA_TLS_"+name+"_CLIENT_AUTH"])
		}
		if protocol == "SASL_PLAINTEXT" || protocol == "SASL_SSL" {
			sasl = true
			r.bitnamiSASL(name)
		}
	}
	// A controller without a SASL listener of its own still stores the users that are given to it.
	if sasl || r.vars["KAFKA_CLIENT_PASSWORDS"] != "" {
		r.bitnamiScram()
	}
	if tls {
		r.bitnamiTLS()
	}
}

// bitnamiOverFile applies the variables to a file that describes a whole node. It derives nothing
// from them, but keeps a request for client certificates.
func (r *envReader) bitnamiOverFile() {
	var ignored []string
	for _, name := range slices.Sorted(maps.Keys(r.vars)) {
		rest, ok := strings.CutPrefix(name, "KAFKA_")
		switch listener, auth := strings.CutSuffix(rest, "_CLIENT_AUTH"); {
		case !ok || r.vars[name] == "" || forTheImage(rest) || strings.HasPrefix(rest, "CFG_"):
		case auth && listener == "TLS":
			r.Properties["ssl.client.auth"] = r.vars[name]
		case auth && strings.HasPrefix(listener, "TLS_"):
			r.Properties["listener.name."+strings.ToLower(strings.TrimPrefix(listener, "TLS_"))+
				".ssl.client.auth"] = r.vars[name]
		case rest != "MOUNTED_CONF_DIR" && slices.Contains(strings.Fields(bitnamiSettings), rest):
			ignored = append(ignored, name)
		}
	}
	if len(ignored) > 0 {
		r.Warnings = append(r.Warnings,
			"ignoring "+strings.Join(ignored, ", ")+", because a properties file defines the node")
	}
	r.JAASFile = r.bitnamiFile("kafka_jaas.conf")
	r.bitnamiProperties(true)
}

// fallback sets a property that is not set yet, unless val is empty.
func (r *envReader) fallback(key, val string) {
	if _, set := r.Properties[key]; !set && val != "" {
		r.Properties[key] = val
	}
}

// bitnamiProperties converts the KAFKA_CFG_ variables and their aliases.
func (r *envReader) bitnamiProperties(overFile bool) {
	var ignored []string
	names := r.vars.properties(r.Properties)
	for _, name := range names {
		if rest, ok := strings.CutPrefix(name, "KAFKA_CFG_"); ok {
			r.set(
				strings.NewReplacer("sasl.ssl", "sasl_ssl", "sasl.plaintext", "sasl_plaintext").
					Replace(propertyName(rest)),
				name,
				r.vars[name],
			)
		}
	}
	// Bitnami's image neither starts without process.roles nor applies variables to a file, so such
	// variables were written for another image, which needs no CFG_.
	anyName := overFile || r.Properties["process.roles"] == "" && r.vars["KAFKA_PROCESS_ROLES"] == ""
	renamed := map[string]string{
		"LOGS_DIRS": "log.dirs", "SEGMENT_BYTES": "log.segment.bytes", "MAX_MESSAGE_BYTES": "message.max.bytes",
	}
	for _, name := range names {
		rest := strings.TrimPrefix(name, "KAFKA_")
		_, known := Lookup(propertyName(rest))
		known = known || strings.HasPrefix(rest, "LISTENER_NAME_")
		switch {
		case strings.HasPrefix(rest, "CFG_"):
		case renamed[rest] != "":
			r.set(renamed[rest], name, r.vars[name])
		case slices.Contains(strings.Fields(bitnamiAliases), rest),
			known && (anyName || strings.HasPrefix(rest, "OTTLA_")):
			r.set(propertyName(rest), name, r.vars[name])
		case known:
			ignored = append(ignored, name)
		}
	}
	if len(ignored) > 0 {
		r.Warnings = append(r.Warnings, "ignoring "+strings.Join(ignored, ", ")+
			": as in Bitnami's image, these variables need the prefix KAFKA_CFG_")
	}
	for key, val := range r.Properties { // the image copies mounted files into its own directory
		if rest, ok := strings.CutPrefix(val, bitnamiConfigDir+"/"); ok && strings.HasSuffix(key, ".location") {
			r.Properties[key] = cmp.Or(r.bitnamiFile(rest), val)
		}
	}
}

// bitnamiTLS configures the keystore and truststore that are mounted in the directory certs.
func (r *envReader) bitnamiTLS() {
	kind := cmp.Or(r.vars["KAFKA_TLS_TYPE"], "JKS")
	password := r.vars["KAFKA_CERTIFICATE_PASSWORD"]
	find := func(name string) string {
		path := r.bitnamiFile("certs/" + name)
		if path == "" && r.Properties["ssl.keystore.location"] == "" {
			r.errs = append(r.errs, fmt.Errorf("a listener uses TLS, but %s is not in %s/certs or %s/certs",
				name, r.bitnamiMountDir(), bitnamiConfigDir))
		}
		return path
	}
	inline := func(key, path string) {
		if path != "" {
			text, err := r.readFile(path)
			r.errs = append(r.errs, err)
			r.fallback(key, string(text))
		}
	}
	truststore := r.vars["KAFKA_TLS_TRUSTSTORE_FILE"]
	if truststore == "" {
		truststore = find("kafka.truststore." + strings.ToLower(kind))
	}
	r.fallback("ssl.client.auth", cmp.Or(r.vars["KAFKA_TLS_CLIENT_AUTH"], "required"))
	r.fallback("ssl.keystore.type", kind)
	r.fallback("ssl.truststore.type", kind)
	r.fallback("ssl.key.password", password)
	switch kind {
	case "PEM":
		inline("ssl.keystore.key", find("kafka.keystore.key"))
		inline("ssl.keystore.certificate.chain", find("kafka.keystore.pem"))
		inline("ssl.truststore.certificates", truststore)
	case "JKS":
		r.fallback("ssl.keystore.location", find("kafka.keystore.jks"))
		r.fallback("ssl.truststore.location", truststore)
		r.fallback("ssl.keystore.password", password)
		r.fallback("ssl.truststore.password", password)
	default:
		r.errs = append(r.errs, fmt.Errorf("KAFKA_TLS_TYPE=%s: must be JKS or PEM", kind))
	}
}

// missingPassword starts the stand-in for a password whose variable is not set. No variable can contain it.
const missingPassword = "\x00"

// bitnamiPassword returns a password variable, or a stand-in that rejectMissingPasswords finds.
func (r *envReader) bitnamiPassword(name string) string {
	return cmp.Or(r.vars[name], missingPassword+name)
}

// rejectMissingPasswords fails where Bitnami's image would give a user its publicly known default password. A variable
// that the node does not need, as with a mounted JAAS file, may be missing.
func (r *envReader) rejectMissingPasswords() {
	inUse := slices.Collect(maps.Values(r.Properties))
	for _, u := range r.Users {
		inUse = append(inUse, u.Password)
	}
	for name := range strings.FieldsSeq(bitnamiSettings) {
		name = "KAFKA_" + name
		if slices.ContainsFunc(inUse, func(text string) bool { return strings.Contains(text, missingPassword+name) }) {
			r.errs = append(r.errs, fmt.Errorf("%s is not set, and the default password of Bitnami's image is "+
				"publicly known; set the variable (%s)", name, UpgradeStep("Bitnami's passwords")))
		}
	}
}

// bitnamiClients returns the users in KAFKA_CLIENT_USERS.
func (r *envReader) bitnamiClients() (users []ScramUser) {
	split := func(s string) []string {
		return strings.FieldsFunc(s, func(r rune) bool { return r == ',' || r == ';' || r == ' ' })
	}
	names := split(cmp.Or(r.vars["KAFKA_BROKER_USER"], r.vars["KAFKA_CLIENT_USERS"], "user"))
	passwords := split(r.vars["KAFKA_BROKER_PASSWORD"])
	if len(passwords) == 0 {
		passwords = split(r.bitnamiPassword("KAFKA_CLIENT_PASSWORDS"))
	}
	if len(names) != len(passwords) {
		err := fmt.Errorf("KAFKA_CLIENT_USERS has %d users, but KAFKA_CLIENT_PASSWORDS has %d passwords",
			len(names), len(passwords))
		if !slices.ContainsFunc(r.errs, func(e error) bool { return e != nil && e.Error() == err.Error() }) {
			r.errs = append(r.errs, err)
		}
		return nil
	}
	for i, name := range names {
		users = append(users, ScramUser{Name: name, Password: passwords[i]})
	}
	return users
}

// bitnamiSASL defines the users of a SASL listener, and the node's own credentials for it.
func (r *envReader) bitnamiSASL(listener string) {
	prefix := "listener.name." + strings.ToLower(listener) + "."
	r.fallback("sasl.enabled.mechanisms", Plain+","+ScramSHA256+","+ScramSHA512)
	enabled := splitList(r.Properties["sasl.enabled.mechanisms"])
	var own *ScramUser
	var clients []ScramUser
	switch {
	case slices.Contains(splitList(strings.ToUpper(r.Properties["controller.listener.names"])), listener):
		own = &ScramUser{
			r.Properties["sasl.mechanism.controller.protocol"],
			cmp.Or(r.vars["KAFKA_CONTROLLER_USER"], "controller_user"),
			r.bitnamiPassword("KAFKA_CONTROLLER_PASSWORD"),
		}
		r.fallback(prefix+"sasl.enabled.mechanisms", own.Mechanism)
		enabled = []string{own.Mechanism}
	case listener == strings.ToUpper(cmp.Or(
		r.Properties["inter.broker.listener.name"], r.Properties["security.inter.broker.protocol"], "INTERNAL",
	)):
		own = &ScramUser{
			r.Properties["sasl.mechanism.inter.broker.protocol"],
			cmp.Or(r.vars["KAFKA_INTER_BROKER_USER"], "user"),
			r.bitnamiPassword("KAFKA_INTER_BROKER_PASSWORD"),
		}
		fallthrough
	default:
		clients = r.bitnamiClients()
	}
	if own != nil {
		clients = append(clients, *own)
		r.addUser(*own)
	}
	for _, m := range enabled {
		if r.JAASFile != "" || m != Plain && !isScram(m) {
			continue
		}
		text := loginClasses[m] + " required"
		if own != nil {
			text += " username=" + quoteJAAS(own.Name) + " password=" + quoteJAAS(own.Password)
		}
		for _, u := range clients {
			if m == Plain {
				text += " " + userOption + u.Name + "=" + quoteJAAS(u.Password)
			}
		}
		r.fallback(prefix+strings.ToLower(m)+".sasl.jaas.config", text+";")
	}
}

// bitnamiScram adds the clients as users of each enabled SCRAM mechanism, and the brokers' user.
func (r *envReader) bitnamiScram() {
	for _, m := range splitList(r.Properties["sasl.enabled.mechanisms"]) {
		if !isScram(m) {
			continue
		}
		for _, u := range r.bitnamiClients() {
			r.addUser(ScramUser{m, u.Name, u.Password})
		}
	}
	if m := r.Properties["sasl.mechanism.inter.broker.protocol"]; isScram(m) {
		r.addUser(ScramUser{
			m, cmp.Or(r.vars["KAFKA_INTER_BROKER_USER"], "user"), r.bitnamiPassword("KAFKA_INTER_BROKER_PASSWORD"),
		})
	}
}

// addUser adds or replaces an initial user, if its mechanism is SCRAM.
func (r *envReader) addUser(u ScramUser) {
	if isScram(u.Mechanism) {
		r.Users = append(
			slices.DeleteFunc(r.Users, func(o ScramUser) bool {
				return o.Name == u.Name && o.Mechanism == u.Mechanism
			}),
			u,
		)
	}
}

func isScram(mechanism string) bool { return mechanism == ScramSHA256 || mechanism == ScramSHA512 }

func quoteJAAS(s string) string {
	return `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`).Replace(s) + `"`
}
