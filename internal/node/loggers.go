package node

import "log/slog"

// Logger names of a node's components. They are the names of the corresponding Apache Kafka
// classes, so that Kafka's tools and runbooks apply.
const (
	wireLogger    = "kafka.network.SocketServer"
	apiLogger     = "kafka.server.KafkaApis"
	nodeLogger    = "kafka.server.KafkaRaftServer"
	brokerLogger  = "kafka.server.ReplicaManager"
	quorumLogger  = "org.apache.kafka.controller.QuorumController"
	linkLogger    = "org.apache.kafka.server.BrokerLifecycleManager"
	auditLogger   = "kafka.authorizer.logger"
	storageLogger = "org.apache.kafka.storage.internals.log.LogManager"
)

var loggerNames = []string{
	auditLogger, wireLogger, apiLogger, nodeLogger, brokerLogger, quorumLogger, linkLogger, storageLogger,
}

// log returns the logger of one component.
func (n *Node) log(part string) *slog.Logger { return n.loggers.Logger(part) }
