package servecmd

import (
	"fmt"
	"strings"

	"ottla.dev/ottla/internal/metadata/defaults"
)

// This file generates the properties files that `tls init` and `dev cluster` write.

// member is a node of a cluster in which every node is both broker and controller.
type member struct {
	name                string
	clients, controller string // listen addresses
	data                string // log.dirs
}

// memberFile returns the properties of members[i]. protocol is the security protocol of its
// listeners: PLAINTEXT or SSL.
func memberFile(members []member, i int, protocol string) []string {
	var voters []string
	for j, m := range members {
		voters = append(voters, fmt.Sprintf("%d@%s", j+1, m.controller))
	}
	m := members[i]
	return append([]string{
		"process.roles=broker,controller",
		fmt.Sprintf("node.id=%d", i+1),
		"controller.quorum.voters=" + strings.Join(voters, ","),
		fmt.Sprintf("listeners=%s://%s,CONTROLLER://%s", protocol, m.clients, m.controller),
		fmt.Sprintf("listener.security.protocol.map=%[1]s:%[1]s,CONTROLLER:%[1]s", protocol),
		"inter.broker.listener.name=" + protocol,
		"controller.listener.names=CONTROLLER",
		"log.dirs=" + m.data,
	}, replicationProperties(len(members))...)
}

// replicationProperties returns the replication factors for a cluster of so many brokers. With three, a topic waits
// for all of them. A smaller cluster states none, so that its topics gain replicas when it grows.
func replicationProperties(brokers int) []string {
	if brokers < defaults.FullReplicas {
		return nil
	}
	return []string{
		"default.replication.factor=3",
		"min.insync.replicas=2",
		"offsets.topic.replication.factor=3",
		"transaction.state.log.replication.factor=3",
		"transaction.state.log.min.isr=2",
		"share.coordinator.state.topic.replication.factor=3",
		"share.coordinator.state.topic.min.isr=2",
	}
}

// administrator is the name of the super user in a generated mutual TLS cluster.
const administrator = "admin"

// mutualTLSProperties returns the properties that make a node require client certificates signed by
// the CA and enforce ACLs. The nodes and the administrator are super users.
func (c *certificates) mutualTLSProperties(members []member, i int) []string {
	super := "User:" + administrator
	for _, m := range members {
		super += ";User:" + m.name
	}
	return append(c.identity(members[i].name),
		"ssl.client.auth=required",
		"ssl.principal.mapping.rules=RULE:^CN=(.*)$/$1/",
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users="+super,
		scraperProperty)
}

// identity returns the keystore and truststore properties of a node or client.
func (c *certificates) identity(name string) []string {
	return []string{
		"ssl.keystore.type=PEM", "ssl.keystore.location=" + c.path(name+".pem"),
		"ssl.truststore.type=PEM", "ssl.truststore.location=" + c.path("ca.pem"),
	}
}

// clientFile returns the connection properties of a client.
func (c *certificates) clientFile(name, servers string) []string {
	lines := append([]string{"security.protocol=SSL"}, c.identity(name)...)
	if servers != "" {
		lines = append([]string{"bootstrap.servers=" + servers}, lines...)
	}
	return lines
}
