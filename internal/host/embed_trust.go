package host

import (
	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/host/local"
	"ottla.dev/ottla/internal/sys/vfs"
)

// reportTrust makes the node report the CAs of a service's Kafka clients. Say the service's file is a copy of
// admin.properties, which contains the CA. Only a restart loads another CA then, and `ottla init --replace-ca` must not
// issue certificates that the service would reject.
func (row service) reportTrust(n local.Node, props Properties) {
	resolved, err := props.Resolved()
	kafka := resolved.Under(row.kind.ClientPrefix)
	if err != nil || len(kafka.Under("ssl.truststore.")) == 0 {
		return
	}
	if store, err := client.TLSStore(kafka, vfs.OS()); err == nil { // otherwise the service reports the error
		n.Running.ReportTrust("service "+row.name, store)
	}
}
