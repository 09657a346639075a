package config

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
)

// An operator sets super.users and forgets authorizer.class.name, or secures the clients' listener and leaves the
// controller's on PLAINTEXT. The file looks secure, and the cluster is open. This file finds such gaps. A node starts
// with one only if ottla.security.open lists it.

// An Opening is an element of ottla.security.open.
type Opening string

// The things that a secured node can leave open.
const (
	OpenACLs       Opening = "acls"
	OpenController Opening = "controller"
	OpenMetrics    Opening = "metrics"
)

// IsOpen reports whether the properties state that something is open on purpose.
func (c *Config) IsOpen(what Opening) bool {
	return slices.Contains(c.List(OttlaSecurityOpen), string(what))
}

// HowToOpen returns the end of a message: the line that leaves something open, and the changelog's step.
func (c *Config) HowToOpen(what Opening) string {
	stated := append(slices.Clone(c.List(OttlaSecurityOpen)), string(what))
	return fmt.Sprintf("set %s=%s (%s)", OttlaSecurityOpen, strings.Join(stated, ","), UpgradeStep("Open access"))
}

// UpgradeStep refers to an upgrade step in the changelog.
func UpgradeStep(title string) string {
	return fmt.Sprintf("see the upgrade step %q of 1.2.0 in CHANGELOG.md", title)
}

// CheckOpenings returns an error for each gap in a secured node's properties that ottla.security.open does not list.
func (c *Config) CheckOpenings() error {
	var errs []error
	if keys := c.authorizerSettings(); len(keys) > 0 {
		errs = append(errs, c.CheckAuthorizer("the properties have "+strings.Join(keys, " and ")))
	}
	if where := c.openControllerListener(); where != "" && !c.IsOpen(OpenController) {
		errs = append(errs, fmt.Errorf("clients must log in, but the controller listener %s needs no login, so anyone "+
			"who reaches it can change the cluster's users, ACLs and topics. Give it SASL_SSL, or SSL with "+
			"ssl.client.auth=required, or a loopback address. If only the nodes can reach it, %s",
			where, c.HowToOpen(OpenController)))
	}
	return errors.Join(errs...)
}

// CheckAuthorizer returns an error unless the node has an authorizer, or is open on purpose. evidence says what shows
// that access was meant to be restricted.
func (c *Config) CheckAuthorizer(evidence string) error {
	if _, enabled := c.Authorizer(); enabled || c.IsOpen(OpenACLs) {
		return nil
	}
	return fmt.Errorf("%s, but %s is not set, so every client may read, change and delete everything. Set it to %s. "+
		"To run without ACLs, %s", evidence, AuthorizerClassName, StandardAuthorizer, c.HowToOpen(OpenACLs))
}

// authorizerSettings returns the properties that restrict or record access only if there is an authorizer.
func (c *Config) authorizerSettings() (keys []string) {
	for _, key := range []StringKey{SuperUsers, OttlaAuditTopic, OttlaOAuthGroupsClaim} {
		if strings.TrimSpace(c.String(key)) != "" {
			keys = append(keys, string(key))
		}
	}
	if key := AllowEveryoneIfNoACLFound; c.IsSet(string(key)) && !c.Bool(key) {
		keys = append(keys, string(key)+"=false")
	}
	if key := OttlaACLGroupsEnable; c.Bool(key) {
		keys = append(keys, string(key)+"=true")
	}
	return keys
}

// openControllerListener describes a controller listener through which a client on the network could avoid the login
// of the brokers' listeners. It returns "" if there is none.
func (c *Config) openControllerListener() string {
	if !c.clientsMustLogIn() || c.deniesAnonymous() {
		return ""
	}
	for _, at := range c.ControllerListeners() {
		if c.admitsAnyone(at) {
			return at.String()
		}
	}
	// A dedicated controller's own file need not show that the cluster is secured, so its brokers check too.
	if c.isController || c.Protocol(c.Controllers()) != "PLAINTEXT" {
		return ""
	}
	addresses := c.BootstrapServers()
	for _, v := range c.voters {
		addresses = append(addresses, net.JoinHostPort(v.Host, strconv.Itoa(v.Port)))
	}
	for _, address := range addresses {
		if host, _, _ := net.SplitHostPort(address); !loopback(host) { // Load has validated the address
			return c.Controllers() + "://" + address
		}
	}
	return ""
}

// clientsMustLogIn is false if the properties state any listener for clients that needs no login on the network.
func (c *Config) clientsMustLogIn() bool {
	if !c.isBroker {
		return UsesSASL(c.Protocol(c.interListener))
	}
	listeners := c.BrokerListeners()
	return slices.ContainsFunc(listeners, c.authenticates) && !slices.ContainsFunc(listeners, c.admitsAnyone)
}

func (c *Config) admitsAnyone(at Listener) bool { return !loopback(at.Host) && !c.authenticates(at) }

// deniesAnonymous reports whether a client without a login may do nothing unless an ACL allows it.
func (c *Config) deniesAnonymous() bool {
	a, enabled := c.Authorizer()
	return enabled && !a.AllowEveryone && !slices.Contains(a.SuperUsers, model.Anonymous().String())
}

// UserListeners returns the listeners whose logins the node's HTTP listener accepts. It leaves out the inter-broker
// listener if another listener identifies its clients. A dedicated controller has only its controller listeners.
func (c *Config) UserListeners() []Listener {
	if !c.isBroker {
		return c.ControllerListeners()
	}
	others := slices.DeleteFunc(c.BrokerListeners(), func(at Listener) bool { return at.Name == c.interListener })
	identifies := func(at Listener) bool {
		return UsesSASL(at.Protocol) || at.Protocol == "SSL" && c.For(at.Name, "").String(SSLClientAuth) != "none"
	}
	if slices.ContainsFunc(others, identifies) {
		return others
	}
	return c.BrokerListeners()
}

// DemandsLogin reports whether a listener of the brokers, or of a dedicated controller, admits no anonymous client.
func (c *Config) DemandsLogin() bool {
	if !c.isBroker {
		return c.clientsMustLogIn() || slices.ContainsFunc(c.ControllerListeners(), c.authenticates)
	}
	return slices.ContainsFunc(c.BrokerListeners(), c.authenticates)
}

// MetricsNeedLogin reports whether the node's metrics, which name topics and groups, need a login.
func (c *Config) MetricsNeedLogin() bool {
	return !c.IsOpen(OpenMetrics) && (c.DemandsLogin() || c.deniesAnonymous())
}
