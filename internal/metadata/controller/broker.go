package controller

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

// This file handles the requests with which brokers join the cluster and leave it (KIP-631). A broker that has just
// restarted still has outdated metadata, and must not lead anything yet. It therefore registers as fenced, until a
// heartbeat unfences it (broker_heartbeat.go). Each handler returns the broker's new state together with the resulting
// leader and ISR changes (broker_changes.go), so that both commit at once.

// registerBroker handles BrokerRegistration v0-4. A new incarnation of a broker is fenced until it sends a heartbeat.
// Its epoch is the offset of its registration record.
func (c *Controller) registerBroker(env Env, req *kmsg.BrokerRegistrationRequest, requester Requester) Result {
	resp := kmsg.NewPtrBrokerRegistrationResponse()
	if e := c.checkRegistration(env, req, requester); e != nil {
		resp.ErrorCode = e.Code
		return Result{Response: resp}
	}
	id := model.NodeID(req.BrokerID)
	old, known := env.Image.Broker(id)
	same := known && old.Incarnation == model.UUID(req.IncarnationID)

	r := record.NewRegisterBrokerRecord()
	r.BrokerID = req.BrokerID
	r.IncarnationID = req.IncarnationID
	r.Rack = req.Rack
	r.BrokerEpoch = int64(env.Next)
	r.Fenced = true
	if same {
		// The request is a retry by the same broker process, which keeps its epoch and state.
		r.BrokerEpoch = int64(old.Epoch)
		r.Fenced = old.Fenced
		r.InControlledShutdown = old.InControlledShutdown
	}
	for _, l := range req.Listeners {
		r.EndPoints = append(r.EndPoints, record.BrokerEndpoint{
			Name:             l.Name,
			Host:             l.Host,
			Port:             l.Port,
			SecurityProtocol: l.SecurityProtocol,
		})
	}
	for _, f := range req.Features {
		r.Features = append(r.Features, record.BrokerFeature{
			Name:                f.Name,
			MinSupportedVersion: f.MinSupportedVersion,
			MaxSupportedVersion: f.MaxSupportedVersion,
		})
	}
	for _, d := range req.LogDirs {
		r.LogDirs = append(r.LogDirs, d)
	}
	recs := []record.Metadata{r}
	if !known {
		recs = append(recs, c.fillTaskRecords(env.Image, id)...)
	}
	// The broker has restarted, so its previous incarnation leaves all ISRs. Unless the broker confirms that it lost
	// nothing since that epoch, its replicas may also lose their eligibility to lead (restart.go).
	if known && !same {
		m := c.newBrokerChanges(env.Image)
		m.remove(id)
		if env.Image.Feature(feature.EligibleLeaderVersion) > 0 && req.PreviousBrokerEpoch != int64(old.Epoch) {
			m.unclean = &uncleanRestart{previous: old, dirs: req.LogDirs, complete: readCompleteDirs(req)}
		}
		recs = m.appendTo(recs)
	}
	s := c.touch(env, id, model.BrokerEpoch(r.BrokerEpoch), requestedFeatures(req).Has(feature.Liveness))
	s.registered = env.Next
	resp.BrokerEpoch = r.BrokerEpoch
	return Result{Records: recs, Response: resp}
}

func (c *Controller) checkRegistration(env Env, req *kmsg.BrokerRegistrationRequest, requester Requester) *kerr.Error {
	id := model.NodeID(req.BrokerID)
	if req.ClusterID != c.cfg.ClusterID.String() {
		return kerr.InconsistentClusterID
	}
	if id < 0 {
		return kerr.InvalidRequest
	}
	if req.IsMigratingZkBroker {
		return kerr.BrokerIDNotRegistered
	}
	// Reject the registration while the previous incarnation has a session, so that two processes with the same ID
	// cannot keep replacing each other.
	//
	// The exception is a request from this process that lists the same log directories. They are locked, so the
	// previous incarnation must be dead, and a killed single node restarts immediately instead of after a session
	// timeout as in Apache Kafka. If all nodes were killed, the registration still waits until the controller knows
	// which other brokers are alive. The dead brokers then leave the ISRs together, and every replica that has all
	// records stays eligible.
	if old, ok := env.Image.Broker(id); ok && old.Incarnation != model.UUID(req.IncarnationID) &&
		!old.InControlledShutdown && c.alive(old, env.Now) &&
		!(requester.Local && sharesDir(old, req.LogDirs) && !c.uncertain(env.Image, id)) {
		return kerr.DuplicateBrokerRegistration
	}
	if env.Image.Feature(feature.MetadataVersion) >= feature.MetadataDirs {
		if e := checkDirs(env.Image, id, req.LogDirs); e != nil {
			return e
		}
	}
	have := requestedFeatures(req)
	if e := checkTieringSupport(env.Image, have); e != nil {
		return e
	}
	if e := c.checkSchemaSupport(env.Image, have); e != nil {
		return e
	}
	if e := checkMirrorSupport(env.Image, have); e != nil {
		return e
	}
	return checkFeatures(env.Image, have)
}

func sharesDir(b *image.Broker, dirs [][16]byte) bool {
	return slices.ContainsFunc(dirs, func(d [16]byte) bool { return slices.Contains(b.Dirs, model.UUID(d)) })
}

// checkDirs verifies that a broker has log directories, and that their IDs are unique in the cluster and not reserved.
func checkDirs(img *image.Image, id model.NodeID, dirs [][16]byte) *kerr.Error {
	if len(dirs) == 0 {
		return kerr.InvalidRegistration
	}
	seen := make(map[[16]byte]bool, len(dirs))
	for _, d := range dirs {
		if reservedDir(d) || seen[d] {
			return kerr.InvalidRegistration
		}
		seen[d] = true
	}
	for b := range img.Brokers() {
		if b.ID != id && sharesDir(b, dirs) {
			return kerr.InvalidRegistration
		}
	}
	return nil
}

// reservedDir reports whether d is one of the first 100 directory IDs, which Kafka reserves.
func reservedDir(d [16]byte) bool {
	for _, b := range d[:15] {
		if b != 0 {
			return false
		}
	}
	return d[15] < 100
}

// requestedFeatures returns the features with which a broker asks to register.
func requestedFeatures(req *kmsg.BrokerRegistrationRequest) (have image.FeatureRanges) {
	for _, f := range req.Features {
		have = append(have, image.FeatureRange{Name: f.Name, Min: f.MinSupportedVersion, Max: f.MaxSupportedVersion})
	}
	return have
}

// checkFeatures checks that a broker supports every finalized feature level. An unlisted feature
// has the range 0 to 0, except for metadata.version, which defaults to its minimum level.
func checkFeatures(img *image.Image, have image.FeatureRanges) *kerr.Error {
	for name, level := range img.Features() {
		var lo, hi int16
		if name == feature.MetadataVersion {
			lo = feature.MetadataMin
			hi = feature.MetadataMin
		}
		for _, f := range have {
			if f.Name == name {
				lo = f.Min
				hi = f.Max
			}
		}
		if level < lo || level > hi {
			return kerr.UnsupportedVersion
		}
	}
	return nil
}

// checkEpoch returns the broker if epoch is its current broker epoch.
func checkEpoch(img *image.Image, id int32, epoch int64) (*image.Broker, *kerr.Error) {
	b, ok := img.Broker(model.NodeID(id))
	if !ok || int64(b.Epoch) != epoch {
		return nil, kerr.StaleBrokerEpoch
	}
	return b, nil
}

// unregisterBroker handles UnregisterBroker v0, which removes a broker from the cluster.
func (c *Controller) unregisterBroker(env Env, req *kmsg.UnregisterBrokerRequest) Result {
	resp := kmsg.NewPtrUnregisterBrokerResponse()
	resp.ErrorMessage = new(string) // Kafka sends "" on success
	b, ok := env.Image.Broker(model.NodeID(req.BrokerID))
	if !ok {
		resp.ErrorCode = kerr.BrokerIDNotRegistered.Code
		resp.ErrorMessage = text(fmt.Sprintf("Broker ID %d is not currently registered", req.BrokerID))
		return Result{Response: resp}
	}
	if !b.Fenced {
		c.lostContact(env, b.ID)
	}
	m := c.newBrokerChanges(env.Image)
	m.remove(b.ID)
	recs := m.appendTo(nil)
	r := record.NewUnregisterBrokerRecord()
	r.BrokerID = int32(b.ID)
	r.BrokerEpoch = int64(b.Epoch)
	return Result{Records: append(recs, r), Response: resp}
}
