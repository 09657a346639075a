package node

import (
	"ottla.dev/ottla/internal/broker/erase"
)

// serveErasures adds the operations that erase records. Each part of the node that stores records outside the log
// directories adds a reporter here, so that receipts list its places.
func (n *Node) serveErasures() {
	service := &erase.Service{
		Broker:  n.broker,
		CatchUp: n.link.WaitCaughtUp,
		Audit:   n.auditLog(),
		Events:  n.events,
	}
	standbys := erase.Standbys{Broker: n.broker, ClusterID: n.ClusterID, CatchUp: n.link.WaitCaughtUp}
	standbys.Register(&n.operations)
	service.Reporters = []erase.Reporter{n.tierPlaces, n.erasedInBackups, standbys.Places}
	n.broker.HoldMirrors(n.cfg.RunsStandbys)
	service.Register(&n.operations)
}
