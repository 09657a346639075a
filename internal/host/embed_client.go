package host

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/host/local"
	"ottla.dev/ottla/internal/kafka/config"
)

// This file decides how a service inside a node reaches the brokers.

// embeddedProperties returns the properties of a service inside a node: those in its own file, with
// the node's listener, and with authentication if the node has it.
func (k Kind) embeddedProperties(n local.Node) (Properties, error) {
	s := n.Settings
	if !s.IsBroker() {
		return nil, errors.New("the node must have the broker role")
	}
	props, err := ReadProperties(s.String(k.file))
	if err != nil {
		return nil, err
	}
	if !k.metricsOnly && (s.IsSet(string(k.listener)) || props["listeners"] == "") {
		props["listeners"] = s.String(k.listener)
	}
	if key := config.OttlaConnectAllowedPaths; k.name == "connect" && s.IsSet(string(key)) {
		props[string(key)] = strings.Join(s.List(key), ",")
	}
	for _, key := range icebergKeys() {
		if k.name == "connect" && s.IsSet(string(key)) {
			props[string(key)] = s.String(key)
		}
	}
	for _, key := range []config.StringKey{config.OttlaSQLStateDir, config.OttlaSQLListener} {
		if k.name == "sql" && s.IsSet(string(key)) {
			props[string(key)] = s.String(key)
		}
	}
	dir := props[string(config.OttlaSQLStateDir)]
	if dir != "" && slices.ContainsFunc(s.LogDirs(), func(logDir string) bool { return contains(logDir, dir) }) {
		return nil, fmt.Errorf("%s must not be in a log directory, whose subdirectories are partitions",
			config.OttlaSQLStateDir)
	}
	delete(props, k.ClientPrefix+viaNodeKey)
	if k.actsAsCaller {
		return props, nil
	}
	// Users who log in elsewhere may not be the principals of the same names here, whose rights the node would lend.
	logsInElsewhere := props[k.prefix()+"authentication.bootstrap.servers"] != ""
	if !namesConnection(props.Under(k.ClientPrefix)) && !logsInElsewhere {
		if viaNode, err := k.connectByDefault(n, props); viaNode || err != nil {
			return props, err
		}
	}
	resolved, err := props.Resolved()
	if err != nil {
		return nil, err
	}
	kafka := resolved.Under(k.ClientPrefix)
	protocol := strings.ToUpper(cmp.Or(kafka["security.protocol"], "PLAINTEXT"))
	if RestrictionOf(&n, kafka) == byListener {
		if err := k.checkPrincipal(s, protocol, kafka); err != nil {
			return nil, err
		}
		if err := k.requireLogin(n, protocol, props); err != nil && !k.metricsOnly {
			return nil, err
		}
		k.keepHTTPS(n, protocol, props)
	}
	if key := k.ClientPrefix + "bootstrap.servers"; props[key] == "" {
		l, ok := listenerWith(s, protocol)
		if !ok {
			return nil, fmt.Errorf(
				"the node has no %s listener; set %ssecurity.protocol in the file that %sconfig names",
				protocol, k.ClientPrefix, k.prefix())
		}
		props[key] = n.ClientAddress(l)
	}
	return props, nil
}

// checkPrincipal checks that a service has credentials, and that they are not the broker's.
func (k Kind) checkPrincipal(s *config.Config, protocol string, kafka Properties) error {
	if !config.UsesSASL(protocol) &&
		(protocol != "SSL" || kafka["ssl.keystore.location"]+kafka["ssl.keystore.key"] == "") {
		return fmt.Errorf("the node requires authentication, so the service needs a principal of its own: set %sconfig to a file with "+
			"%[2]ssecurity.protocol and its credentials (%[2]ssasl.jaas.config or %[2]sssl.keystore.location)",
			k.prefix(),
			k.ClientPrefix)
	}
	brokers := false
	if login, err := config.ParseJAAS(kafka["sasl.jaas.config"]); err == nil && config.UsesSASL(protocol) {
		own := s.Login(s.InterBroker(), s.Mechanism(s.InterBroker()))
		brokers = own != nil && own.Options["username"] != "" && own.Options["username"] == login.Options["username"]
	} else if protocol == "SSL" {
		brokers = slices.ContainsFunc(keystores(s.Static()), func(path string) bool {
			return sameFile(kafka["ssl.keystore.location"], path)
		})
	}
	if brokers {
		return fmt.Errorf("the credentials in %sconfig are those of the broker; create a user for the service",
			k.prefix())
	}
	return nil
}

// requireLogin turns authentication on in props, and points it at a SASL listener of the node.
func (k Kind) requireLogin(n local.Node, protocol string, props Properties) error {
	l, mechanisms, _ := loginListener(n, protocol)
	return k.requireLoginOn(n, l, mechanisms, props)
}

// requireLoginOn is requireLogin for a listener and its mechanisms for passwords, of which it may have none.
func (k Kind) requireLoginOn(n local.Node, l config.Listener, mechanisms []string, props Properties) error {
	key := k.prefix() + "authentication"
	if method := props[key]; method != "" && !strings.EqualFold(method, "basic") {
		return fmt.Errorf("%s must be basic, because the node requires authentication", key)
	}
	props[key] = "basic"
	if props[key+".bootstrap.servers"] != "" {
		return nil
	}
	if _, takesTokens := tokenListener(n); takesTokens {
		mechanisms = append(mechanisms, config.OAuthBearer)
	}
	if len(mechanisms) == 0 {
		return errors.New(
			"the node requires authentication, so REST requests need passwords, but no listener accepts them: " +
				"add a SASL listener with SCRAM or PLAIN")
	}
	props[key+".bootstrap.servers"] = n.ClientAddress(l)
	props[key+".security.protocol"] = l.Protocol
	props[key+".sasl.mechanisms"] = cmp.Or(props[key+".sasl.mechanisms"], strings.Join(mechanisms, ","))
	return nil
}

// loginListener is passwordListener, but falls back to a listener that takes only tokens.
func loginListener(n local.Node, protocol string) (_ config.Listener, mechanisms []string, found bool) {
	if l, mechanisms, found := passwordListener(n, protocol); found {
		return l, mechanisms, true
	}
	l, found := tokenListener(n)
	return l, nil, found
}

// passwordListener returns a listener that takes passwords, preferably with the given protocol, and its mechanisms.
func passwordListener(n local.Node, protocol string) (_ config.Listener, mechanisms []string, found bool) {
	for _, p := range []string{protocol, "SASL_SSL", "SASL_PLAINTEXT"} {
		l, ok := listenerWith(n.Settings, p)
		if !ok || !config.UsesSASL(p) {
			continue
		}
		mechanisms = slices.DeleteFunc(
			slices.Clone(n.Settings.For(l.Name, "").List(config.SASLEnabledMechanisms)),
			func(m string) bool {
				return m != config.Plain && m != config.ScramSHA256 && m != config.ScramSHA512
			},
		)
		if len(mechanisms) > 0 {
			return l, mechanisms, true
		}
	}
	return config.Listener{}, nil, false
}

// listenerWith returns a broker listener with the given protocol, preferring one for clients to the
// inter-broker listener.
func listenerWith(s *config.Config, protocol string) (found config.Listener, ok bool) {
	for _, l := range s.BrokerListeners() {
		if l.Protocol == protocol && (!ok || found.Name == s.InterBroker()) {
			found = l
			ok = true
		}
	}
	return found, ok
}
