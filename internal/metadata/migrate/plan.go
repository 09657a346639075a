package migrate

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// This file plans the work of `ottla migrate` on one node. Say the command is interrupted after it has stopped Kafka on
// broker 4. It keeps no progress file. The next run observes that the directories are fenced (marked so that Kafka
// cannot start on them) and that no process uses them, and PlanForward returns the remaining steps: start Ottla, wait,
// and restore the leaderships.
//
// The plans also enforce the order of the nodes: brokers first, then controllers, and the active controller last. On
// the way back the controllers go first. Two kinds of reasons delay a step. A risk endangers the metadata quorum
// (risks.go) and cannot be forced. An objection is any other reason, and the operator may overrule it.

// Program identifies the software that runs on a node.
type Program string

// The programs.
const (
	Kafka  Program = "kafka"
	Ottla  Program = "ottla"
	Silent Program = "down" // the node does not respond
)

// Node is the state of a node, as observed through requests to the cluster.
type Node struct {
	ID            int32
	Broker, Voter bool
	Program       Program
	Stage         Stage // of a voter that runs Ottla
	// InSync is set if the node has caught up in each of its roles: as a broker it serves clients with all its replicas
	// in sync, and as a controller it follows the active controller.
	InSync bool
	// Lagging is set for a voter that the active controller cannot count on for a majority.
	Lagging bool
	// HasLeader is set for a voter that runs Ottla and knows an active controller.
	HasLeader bool
}

// Cluster is the state of the cluster, as observed from the local node.
type Cluster struct {
	Nodes  []Node // sorted by ID
	Leader int32  // the active controller, or -1
	// Objections are the reasons why the local node should not be stopped now.
	Objections []string
}

// Local is the node on whose machine a command runs, as its configuration and directories show it.
type Local struct {
	ID         int32
	Controller bool
	Fenced     bool // Kafka cannot start
	Adopted    bool // Ottla has opened a directory
	Running    bool // some process uses the directories
	OutOfTurn  bool // the operator wants this node to go now, even if another node is next
}

// Step is one action on the local node. If a step is interrupted, the next plan contains the remaining steps.
type Step string

// The steps. Each value is the description that the operator sees.
const (
	Fence      Step = "fence the directories, so that Kafka cannot start on them again"
	Unfence    Step = "remove the fence, which Ottla has not used"
	StopKafka  Step = "stop Kafka"
	StopOttla  Step = "stop Ottla"
	Release    Step = "release the directories to Kafka"
	StartKafka Step = "start Kafka"
	StartOttla Step = "start Ottla"
	Await      Step = "wait until the node is in sync"
	Elect      Step = "give the node its leaderships back"
)

// A NotYetError means that a plan would endanger the cluster's availability at present. The cause may
// pass.
type NotYetError struct {
	Reasons   []string
	Forceable bool // the quorum is not at risk, so the operator may accept the reasons
}

func (e *NotYetError) Error() string { return strings.Join(e.Reasons, "; ") }

// ErrFinished is returned for the way back of a finished migration.
var ErrFinished = errors.New("the migration was finished, so the cluster cannot return to Apache Kafka in place")

// Node returns the node with an ID. A node that the cluster does not list is reported as Silent.
func (c Cluster) Node(id int32) Node {
	for _, n := range c.Nodes {
		if n.ID == id {
			return n
		}
	}
	return Node{ID: id, Program: Silent}
}

// ids returns the IDs of the nodes that match.
func (c Cluster) ids(match func(Node) bool) (ids []int32) {
	for _, n := range c.Nodes {
		if match(n) {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// brokersOn returns the nodes that run p and are not voters. A combined node migrates with the controllers.
func (c Cluster) brokersOn(p Program) []int32 {
	return c.ids(func(n Node) bool { return !n.Voter && n.Program == p })
}

func (c Cluster) votersOn(p Program) []int32 {
	return c.ids(func(n Node) bool { return n.Voter && n.Program == p })
}

func (c Cluster) votersIn(stages ...Stage) []int32 {
	return c.ids(func(n Node) bool { return slices.Contains(stages, n.Stage) })
}

// finished reports whether the migration was finished, or the cluster has never run Kafka. In both cases there is no
// way back.
func (c Cluster) finished() bool {
	unmanaged := c.votersIn(Unmanaged)
	return len(c.votersIn(Finished)) > 0 || len(unmanaged) > 0 && len(unmanaged) == len(c.votersOn(Ottla))
}

func without(ids []int32, id int32) []int32 {
	return slices.DeleteFunc(ids, func(other int32) bool { return other == id })
}

// running returns the program that uses the local directories, or Silent if there is none. A process
// that is starting or stopping does not respond, but only Ottla can have adopted fenced directories.
func (l Local) running(c Cluster) Program {
	switch p := c.Node(l.ID).Program; {
	case !l.Running:
		return Silent
	case p != Silent:
		return p
	case l.Fenced && l.Adopted:
		return Ottla
	}
	return Kafka
}

// PlanForward returns the steps that move the local node to Ottla. With force, it returns a
// NotYetError only to protect the quorum.
func PlanForward(c Cluster, l Local, force bool) ([]Step, error) {
	var steps []Step
	// The fence comes before Kafka is stopped, so that a service manager cannot start Kafka again.
	if !l.Fenced {
		steps = append(steps, Fence)
	}
	switch l.running(c) {
	case Ottla:
		if c.Node(l.ID).Stage != Unmanaged {
			return append(steps, Await, Elect), nil
		}
		if c.finished() {
			return nil, nil
		}
		// This controller is the replacement for a controller that lost its disk. It must restart to join the
		// migration.
		return append(steps, StopOttla, StartOttla, Await, Elect), notYet(c.majorityRisks(l), c.Objections, force)
	case Kafka:
		if err := c.checkForward(l, force); err != nil {
			return nil, err
		}
		steps = append(steps, StopKafka)
	case Silent:
		if !l.Fenced && l.Controller && c.finished() {
			return nil, errors.New("the controllers are not in a migration; start this node as usual")
		}
		// A node that is already fenced is resuming an interrupted run, and must not be left stopped.
		if !l.Fenced {
			if err := c.checkOrder(l); err != nil {
				return nil, err
			}
		}
	}
	return append(steps, StartOttla, Await, Elect), nil
}

// checkOrder returns an error if other nodes must be migrated before the local one.
func (c Cluster) checkOrder(l Local) error {
	if !l.Controller {
		return nil
	}
	if ids := c.brokersOn(Kafka); len(ids) > 0 {
		return fmt.Errorf("the brokers %v still run Kafka; run `ottla migrate brokers` on each of them first", ids)
	}
	if !c.Node(l.ID).Voter && len(c.ids(func(n Node) bool { return n.Voter })) > 0 {
		return errors.New("this controller is not a voter; add it to the quorum, or remove its controller role")
	}
	// An Ottla voter does not campaign in Kafka's quorum, so the leader stays until the end.
	if others := without(c.votersOn(Kafka), l.ID); c.Leader == l.ID && len(others) > 0 {
		return fmt.Errorf("this node is the active controller, and goes last; continue on node %d", others[0])
	}
	return nil
}

// checkForward returns an error unless Kafka may be stopped on the local node.
func (c Cluster) checkForward(l Local, force bool) error {
	if err := c.checkOrder(l); err != nil {
		return err
	}
	if !l.Controller {
		return notYet(nil, append(l.waitsFor(c.brokersOn(Kafka)), c.Objections...), force)
	}
	silent := c.silentVoters(l)
	last := len(without(c.votersOn(Kafka), l.ID)) == 0
	if last && c.Leader < 0 && len(silent) == 0 && len(c.votersOn(Ottla)) > 0 {
		// Kafka's quorum has no leader, so stopping its last voter costs nothing. The hand-over to Ottla then gives the
		// cluster a leader again.
		return nil
	}
	return notYet(c.forwardRisks(l, last), slices.Concat(silent, c.Objections), force)
}

// waitsFor returns an objection unless the local node is the first in a queue. Commands that are started
// on all nodes at once would otherwise pass their checks together, and stop several nodes.
func (l Local) waitsFor(queue []int32) []string {
	if l.OutOfTurn || len(queue) == 0 || queue[0] == l.ID {
		return nil
	}
	return []string{fmt.Sprintf("node %d goes first, unless --out-of-turn is given", queue[0])}
}

// silentVoters returns an objection for each other voter that is down. A hand-over needs them all.
func (c Cluster) silentVoters(l Local) (objections []string) {
	for _, id := range without(c.votersOn(Silent), l.ID) {
		objections = append(objections, fmt.Sprintf("controller %d does not respond", id))
	}
	return objections
}

// notYet returns a NotYetError for risks to the quorum, or else for objections that are not overruled.
func notYet(risks, objections []string, force bool) error {
	switch {
	case len(risks) > 0:
		return &NotYetError{Reasons: risks}
	case len(objections) > 0 && !force:
		return &NotYetError{Reasons: objections, Forceable: true}
	}
	return nil
}

// PlanBack returns the steps that return the local node to Kafka. With force, it returns a
// NotYetError only to protect the quorum.
func PlanBack(c Cluster, l Local, force bool) ([]Step, error) {
	if c.finished() {
		return nil, ErrFinished
	}
	running := l.running(c)
	// If Kafka runs, or Ottla has not opened the directories, there is nothing to release.
	switch {
	case running == Kafka && l.Fenced:
		return []Step{Unfence, Await, Elect}, nil
	case running == Kafka:
		return []Step{Await, Elect}, nil
	case running == Silent && l.Fenced && !l.Adopted:
		return []Step{Unfence, StartKafka, Await, Elect}, nil
	case running == Silent && !l.Adopted:
		return []Step{StartKafka, Await, Elect}, nil
	}
	if err := c.checkBack(l); err != nil {
		return nil, err
	}
	steps := []Step{Release, StartKafka, Await, Elect}
	var objections []string
	// A broker goes back only after the quorum has. No voter is seen to run Kafka, and a silent voter may still be in
	// Ottla's quorum.
	if !l.Controller && len(c.votersOn(Kafka)) == 0 {
		objections = c.silentVoters(l)
	}
	if running == Ottla {
		steps = append([]Step{StopOttla}, steps...)
		objections = slices.Concat(l.waitsFor(c.backQueue()), objections, c.Objections)
	}
	return steps, notYet(c.backRisks(l), objections, force)
}

// checkBack returns an error if something must be done on another node before the local one is released.
func (c Cluster) checkBack(l Local) error {
	if ids := c.votersIn(Unmanaged); len(ids) > 0 {
		return fmt.Errorf(
			"the controllers %v have joined after the migration; run `ottla migrate controllers` on each of them first", ids,
		)
	}
	ids := c.votersIn(OttlaQuorum, SealedForOttla, SealedForKafka)
	if !l.Controller && len(ids) > 0 {
		return fmt.Errorf("the controllers go back first; run `ottla migrate back` on node %d", ids[0])
	}
	return nil
}

// PlanFinish returns the controllers that have yet to be told that the migration is finished.
func PlanFinish(c Cluster) ([]int32, error) {
	if ids := c.ids(func(n Node) bool { return n.Program == Kafka }); len(ids) > 0 {
		return nil, fmt.Errorf("the nodes %v still run Kafka", ids)
	}
	if ids := c.ids(func(n Node) bool { return n.Program == Silent }); len(ids) > 0 {
		return nil, fmt.Errorf("the nodes %v do not respond; start them, or remove them from the cluster", ids)
	}
	if ids := c.votersIn(Following, SealedForOttla, SealedForKafka); len(ids) > 0 {
		return nil, fmt.Errorf("the controllers %v are handing the quorum over", ids)
	}
	if len(c.votersOn(Ottla)) == 0 {
		return nil, errors.New("no controller responds")
	}
	return c.votersIn(OttlaQuorum), nil
}

// Phase describes how far the migration is, and the operator's next action.
func (c Cluster) Phase() (phase, next string) {
	brokers := c.brokersOn(Kafka)
	voters := c.votersOn(Kafka)
	silent := c.ids(func(n Node) bool { return n.Program == Silent })
	switch {
	case len(c.ids(func(n Node) bool { return n.Program == Ottla })) == 0:
		phase = "no node runs Ottla"
	case len(c.votersIn(SealedForOttla, SealedForKafka)) > 0:
		phase = "the controllers are handing the quorum over, and none is active"
	case len(voters) > 0 || len(c.votersIn(Following)) > 0:
		phase = "some nodes run Ottla, and the quorum is Kafka's"
	case c.finished() && len(c.votersIn(OttlaQuorum)) == 0:
		return phaseFinished, "nothing"
	default:
		phase = "the quorum is Ottla's, and the way back is open"
	}
	switch {
	case c.singleKafka():
		return phase, "a single node needs no migration: stop Kafka, back up its log directories, " +
			"and run `ottla serve FILE` with its properties file"
	case len(silent) > 0:
		return phase, fmt.Sprintf("start node %d, or repeat the command that was interrupted there", silent[0])
	case len(brokers) > 0:
		return phase, fmt.Sprintf("`ottla migrate brokers` on node %d", brokers[0])
	case len(voters) > 1:
		return phase, fmt.Sprintf("`ottla migrate controllers` on node %d", without(voters, c.Leader)[0])
	case len(voters) == 1:
		return phase, fmt.Sprintf("`ottla migrate controllers` on node %d", voters[0])
	}
	return phase, "`ottla migrate verify`, and then `ottla migrate finish`"
}

const phaseFinished = "finished"

// singleKafka reports whether the cluster is known to be one Kafka node, which Ottla takes over without a migration.
func (c Cluster) singleKafka() bool {
	return c.Leader >= 0 && len(c.Nodes) == 1 && c.Nodes[0].Broker && c.Nodes[0].Program == Kafka
}

// HasSteps reports whether steps of a migration remain, which stop the nodes one at a time.
func (c Cluster) HasSteps() bool {
	phase, _ := c.Phase()
	return phase != phaseFinished && !c.singleKafka()
}

// backQueue returns the nodes that run Ottla, in the order in which they return to Kafka.
func (c Cluster) backQueue() []int32 { return slices.Concat(c.votersOn(Ottla), c.brokersOn(Ottla)) }

// NextBack describes the operator's next action on the way back to Kafka.
func (c Cluster) NextBack() string {
	if ids := c.backQueue(); len(ids) > 0 {
		return fmt.Sprintf("`ottla migrate back` on node %d", ids[0])
	}
	return "`ottla migrate verify`"
}
