package restore

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/text/human"
)

// A restore assigns all replicas and writes the quorum's voters before any node runs, so the first node must already
// know all nodes of the new cluster. Its properties file names at most the controllers. This file derives the rest from
// the flags and from the old cluster. For example, if the voters are 1, 2 and 3 as before, the old brokers 4, 5 and 6
// are assumed too. Where nothing shows the nodes, the error asks for --brokers or --controllers.

// Controller is a voter of the new cluster's quorum.
type Controller struct {
	ID   model.NodeID `json:"id"`
	Host string       `json:"host"`
	Port uint16       `json:"port"`
}

// Layout lists the nodes of a cluster, in ascending order of their IDs.
type Layout struct {
	Controllers []Controller   `json:"controllers"`
	Brokers     []model.NodeID `json:"brokers"`
}

// ControllerIDs returns the node IDs of the controllers.
func (l Layout) ControllerIDs() []model.NodeID { return controllerIDs(l.Controllers) }

func controllerIDs(controllers []Controller) []model.NodeID {
	var ids []model.NodeID
	for _, c := range controllers {
		ids = append(ids, c.ID)
	}
	return sortedSet(ids)
}

// Nodes returns the IDs of all nodes.
func (l Layout) Nodes() []model.NodeID { return sortedSet(slices.Concat(l.ControllerIDs(), l.Brokers)) }

func sortedSet(ids []model.NodeID) []model.NodeID {
	return slices.Compact(slices.Sorted(slices.Values(ids)))
}

// admit returns an error unless the layout has the node with exactly the roles of its process.roles.
func (l Layout) admit(s *config.Config) error {
	id := s.NodeID()
	if s.IsBroker() != slices.Contains(l.Brokers, id) {
		return fmt.Errorf("process.roles of node %d does not match the brokers of the new cluster, which are %s",
			id, human.IDs(l.Brokers))
	}
	if s.IsController() != slices.Contains(l.ControllerIDs(), id) {
		return fmt.Errorf("process.roles of node %d does not match the controllers of the new cluster, which are %s",
			id, human.IDs(l.ControllerIDs()))
	}
	return nil
}

// layoutOf returns the nodes that are registered in an image, except stopped brokers without replicas.
func layoutOf(img *image.Image) Layout {
	var l Layout
	for b := range img.Brokers() {
		used := !b.Fenced
		for range img.PartitionsOn(b.ID) {
			used = true
			break
		}
		if used {
			l.Brokers = append(l.Brokers, b.ID)
		}
	}
	for c := range img.Controllers() {
		voter := Controller{ID: c.ID}
		if len(c.Endpoints) > 0 {
			voter.Host = c.Endpoints[0].Host
			voter.Port = c.Endpoints[0].Port
		}
		l.Controllers = append(l.Controllers, voter)
	}
	return l
}

// chooseLayout returns the nodes of the new cluster.
func chooseLayout(req *Request, old Layout) (Layout, error) {
	s := req.Settings
	controllers, err := chooseControllers(req, old)
	if err != nil {
		return Layout{}, err
	}
	l := Layout{Controllers: slices.Clone(controllers), Brokers: sortedSet(req.Brokers)}
	slices.SortStableFunc(l.Controllers, func(a, b Controller) int { return int(a.ID - b.ID) })
	sameQuorum := !standsAlone(s) && slices.Equal(l.ControllerIDs(), old.ControllerIDs()) && old.admit(s) == nil
	switch {
	case len(l.Brokers) > 0: // --brokers takes precedence
	case sameQuorum:
		l.Brokers = old.Brokers
	case s.IsBroker() && s.IsController():
		// The quorum is new and this node has both roles, so assume that all nodes have both.
		l.Brokers = l.ControllerIDs()
	default:
		return l, errors.New("the properties do not list the brokers of the new cluster; " +
			"name their node IDs with --brokers, such as --brokers 4,5,6")
	}
	return l, l.admit(s)
}

// standsAlone reports whether a node's properties name no controller, so that the node itself is the only controller.
func standsAlone(s *config.Config) bool {
	return len(s.Voters()) == 0 && len(s.BootstrapServers()) == 0
}

func staticControllers(s *config.Config) []Controller {
	var all []Controller
	for _, v := range s.Voters() {
		all = append(all, Controller{ID: v.ID, Host: v.Host, Port: uint16(v.Port)})
	}
	return all
}

// chooseControllers returns the voters of the new cluster.
func chooseControllers(req *Request, old Layout) ([]Controller, error) {
	s := req.Settings
	static := staticControllers(s)
	switch {
	case len(static) > 0 && len(req.Controllers) > 0:
		return nil, errors.New("controller.quorum.voters already lists the controllers; omit --controllers")
	case len(static) > 0:
		return static, nil
	case len(req.Controllers) > 0:
		return req.Controllers, nil
	}

	// A dynamic quorum has only addresses in its properties, and no node IDs. The IDs are known if all addresses are
	// this node's own, or if all belong to controllers of the old cluster.
	if s.IsController() {
		advertised := s.AdvertisedControllers()[0]
		self := []Controller{{ID: s.NodeID(), Host: advertised.Host, Port: uint16(advertised.Port)}}
		if self[0].Host == "" {
			self[0].Host = "localhost" // the controller stores its actual address when it starts
		}
		if reachedAt(self, s.BootstrapServers()) {
			return self, nil
		}
	}
	if reachedAt(old.Controllers, s.BootstrapServers()) {
		return old.Controllers, nil
	}
	return nil, errors.New("controller.quorum.bootstrap.servers does not give the node IDs of the controllers; " +
		"list them with --controllers, such as --controllers 1@host1:9093,2@host2:9093,3@host3:9093")
}

// reachedAt reports whether each address belongs to one of the controllers.
func reachedAt(controllers []Controller, addresses []string) bool {
	for _, address := range addresses {
		known := slices.ContainsFunc(controllers, func(c Controller) bool {
			return net.JoinHostPort(c.Host, strconv.Itoa(int(c.Port))) == address
		})
		if !known {
			return false
		}
	}
	return true
}
