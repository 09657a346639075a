package restore

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/text/human"
	"ottla.dev/ottla/internal/tier/point"
)

// This file plans the restore of one node: the restore point, the nodes of the new cluster, its metadata, and the
// replicas of this node. Planning changes nothing, so the user can review the plan before execute.go carries it out.
//
// The command runs separately on each node, and all nodes must arrive at the same cluster. The first node makes the
// choices (start), which are then stored as an Agreement. A later node adopts them (join), even if a newer point has
// appeared since. If its options contradict them, as with --topic when the first node has restored all topics, it
// fails.

// Request asks for the restore of one node. Store, FS and Settings are required. If another node has
// started the restore, the other fields must be empty or agree with it.
type Request struct {
	Store    objstore.Store
	FS       vfs.FS
	Settings *config.Config // of the node
	// WrittenKey is ottla.backup.key as it was before its references were resolved.
	WrittenKey string
	Selector
	// Rehearsal makes the restore a trial: the new cluster runs no connector and writes no point. It must be the same
	// on all nodes.
	Rehearsal bool
	// Warn receives the problems that do not stop the restore. It may be nil.
	Warn func(error)
	// Chosen is called with the point before the plan reads it, so that the caller can Hold it. It may be nil.
	Chosen func(*point.Point)

	Topics      []string       // empty for all
	Brokers     []model.NodeID // empty to derive them
	Controllers []Controller   // for a quorum without controller.quorum.voters; empty to derive them

	// Location is the address of Store. It becomes the new cluster's cluster-wide store if the old cluster had such a
	// store.
	Location objstore.Location
	// NoStore leaves the new cluster without a cluster-wide store.
	NoStore bool
	// SameStore is set if Store is the node's ottla.tier.url, so that tiered records can stay in it.
	SameStore bool
	// Download copies tiered records to the disks even if they could stay in the store.
	Download bool
	// WithoutSecrets accepts that encrypted secrets are not restored.
	WithoutSecrets bool
	// NoExpiry sets retention.ms=-1 on the topics, so that their records outlast a retention period.
	NoExpiry bool
	// SkipDamaged accepts the loss of what is missing or corrupt in the store. Each node needs it for its own losses.
	SkipDamaged bool
	// TrustTiered checks only the indexes and sizes of the remote segments that stay in the store.
	TrustTiered bool
	// ReuseOffsets continues each partition at its end, and the schema IDs at the highest ID in the point. By default,
	// both jump past the values that the old cluster can have used since.
	ReuseOffsets bool
}

// Plan is the restore of one node.
type Plan struct {
	Agreement
	Node model.NodeID
	// Joins is set if the Agreement was found in the store, or on the disks of an interrupted run.
	Joins bool
	// Remaining lists the other nodes that still have to be prepared.
	Remaining []model.NodeID
	// Obstacle is the reason why Execute will fail on this node, or nil.
	Obstacle error
	// ExposedKey is set if the point was encrypted with the literal text of a config reference; see Request.Key.
	ExposedKey bool

	Manifest *point.Point
	// Newer counts the later points of the same history (the same incarnation of the old cluster).
	Newer int
	// Unreadable describes the points in the store whose manifests cannot be read, or is nil.
	Unreadable error

	Old *image.Image // the metadata in the point
	New *image.Image // the metadata of the new cluster
	// Partitions has the partitions of the new cluster, by topic name and index.
	Partitions []Partition

	req    *Request
	found  *Inventory
	disks  *disks
	source *source
	erased erasures
}

// Partition is a partition of the new cluster.
type Partition struct {
	point.Partition
	Replicas []model.NodeID
	Epoch    model.Epoch // the new leader epoch
}

// ErrStarted means that a request contradicts a restore that another node has started.
var ErrStarted = errors.New("an unfinished restore was started with other options")

// NewPlan plans the restore of a node. It changes nothing.
func NewPlan(ctx context.Context, req *Request) (*Plan, error) {
	found, err := NewInventory(ctx, req.Store, req.Cluster)
	if err != nil {
		return nil, err
	}
	p := &Plan{Node: req.Settings.NodeID(), Unreadable: found.Unreadable, req: req, found: found}
	if p.disks, err = inspectDisks(req.FS, req.Settings); err != nil {
		return nil, err
	}
	// Directories with data are not an error yet, so that the plan can still be shown.
	p.Obstacle = p.disks.occupied
	if started := p.findStarted(found); started != nil {
		err = p.join(ctx, found, started)
	} else {
		err = p.start(ctx, found)
	}
	if err != nil {
		return nil, err
	}
	if p.disks.complete && p.disks.marked != p.Cluster {
		p.Obstacle = fmt.Errorf("the directories hold cluster %s, whose restore the store does not record; empty them",
			p.disks.marked)
	}
	p.Remaining = slices.DeleteFunc(p.Remaining, func(id model.NodeID) bool { return id == p.Node })
	for _, other := range found.Points {
		if other.History.ID == p.Manifest.History.ID && other.ID.Sequence() > p.Point.Sequence() {
			p.Newer++
		}
	}
	return p, p.derive(ctx)
}

// derive computes the new cluster from the Agreement and the point.
func (p *Plan) derive(ctx context.Context) (err error) {
	if p.New, err = convert(&p.Agreement, p.Old); err != nil {
		return fmt.Errorf("converting the metadata of the backup: %w", err)
	}
	if err := p.listPartitions(ctx); err != nil {
		return err
	}
	if err := p.planGaps(ctx); err != nil {
		return err
	}
	return p.planErasures(ctx, p.Joins && (len(p.Nodes()) > 1 || p.disks.complete))
}

// findStarted returns the restore that the node belongs to, or nil. A restore that was interrupted on the node's disks
// comes first, and then the oldest restore that awaits further nodes.
func (p *Plan) findStarted(found *Inventory) *attempt {
	for _, t := range found.attempts {
		if t.unreadable == nil && t.Cluster == p.disks.marked && (len(t.Nodes()) > 1 || p.disks.complete) {
			return t
		}
	}
	for _, t := range found.attempts {
		if t.open(time.Now()) && p.req.concerns(t) {
			return t
		}
	}
	return nil
}

// concerns reports whether a restore is for the cluster that the node's properties describe.
func (r *Request) concerns(t *attempt) bool {
	s := r.Settings
	controllers := controllerIDs(staticControllers(s))
	if standsAlone(s) {
		controllers = []model.NodeID{s.NodeID()}
	}
	// The properties of a dynamic quorum have no controller IDs, so they match any restore of several nodes.
	return len(t.Nodes()) > 1 && (len(controllers) == 0 || slices.Equal(controllers, t.ControllerIDs()))
}

// start makes the Agreement of a new restore.
func (p *Plan) start(ctx context.Context, found *Inventory) (err error) {
	req := p.req
	s := req.Settings
	if p.Manifest, err = found.Choose(req.Selector); err != nil {
		return err
	}
	p.Manifest = p.preferInterrupted(p.Manifest)
	p.Agreement = Agreement{
		Version: agreementVersion,
		Cluster: model.ClusterID(randomID().String()),
		Source:  p.Manifest.Cluster,
		Point:   p.Manifest.ID,
		Created: time.Now(),
		Topics:  slices.Compact(slices.Sorted(slices.Values(req.Topics))),
		Secrets: p.Manifest.Secrets.Key != nil && p.Manifest.Secrets.Count() > 0 &&
			!req.WithoutSecrets,
		NoExpiry:                  req.NoExpiry,
		Tiering:                   s.Bool(config.RemoteLogStorageSystemEnable),
		ReplicationFactor:         s.Int(config.DefaultReplicationFactor),
		InternalReplicationFactor: s.Int(config.OffsetsTopicReplicationFactor),
		MinInsync:                 s.Int(config.MinInsyncReplicas),
	}
	p.Parent = p.Manifest.History.ID
	p.Rehearsal = req.Rehearsal
	if err := p.open(ctx); err != nil {
		return err
	}
	if !s.IsBroker() && !p.Tiering && len(controller.TieredTopics(p.Old)) > 0 {
		return errors.New("the backup has tiered topics, and the properties of a broker decide how they are " +
			"restored; run the command on a broker first")
	}
	p.chooseStore()
	// Tiered records can stay in the store only if the new cluster will tier to that same store.
	p.Download = req.Download || !p.keepsStore() || !p.Tiering
	for _, topic := range p.Topics {
		if _, ok := p.Old.Topic(topic); !ok {
			return missingTopic(topic, p.Manifest)
		}
	}
	old := layoutOf(p.Old)
	if p.Layout, err = chooseLayout(req, old); err != nil {
		return err
	}
	p.Elsewhere = !p.sharesAddress(old)
	p.resumeInterrupted()
	p.Remaining = p.Nodes()
	return p.checkNoHiddenRestore()
}

func missingTopic(topic string, p *point.Point) error {
	return fmt.Errorf("the backup of %s has no topic %q; if it was deleted, choose an earlier backup with --at",
		timeText(p.Time), topic)
}

// join adopts the Agreement of a restore that has been started.
func (p *Plan) join(ctx context.Context, found *Inventory, started *attempt) error {
	p.Agreement = started.Agreement
	p.Joins = true
	p.Remaining = started.remaining()
	if p.Version < agreementVersion { // this node would derive other metadata and logs than the prepared nodes have
		return p.contradicted(fmt.Sprintf("it has format version %d, which this release cannot continue", p.Version))
	}
	i := slices.IndexFunc(found.Points, func(m *point.Point) bool { return m.Cluster == p.Source && m.ID == p.Point })
	if i < 0 {
		return p.contradicted("its backup has since been deleted")
	}
	p.Manifest = found.Points[i]
	if err := p.checkAgreed(found); err != nil {
		return err
	}
	if slices.Contains(started.done, p.Node) && p.disks.marked != p.Cluster && p.Obstacle == nil {
		// A second copy of a voter would have forgotten the votes of the first.
		p.Obstacle = fmt.Errorf("node %d was already prepared for cluster %s. If it has lost its disks since, "+
			"start it empty, and it copies the data of the other nodes. To start over, cancel with --abandon",
			p.Node, p.Cluster)
	}
	return p.open(ctx)
}

// checkAgreed returns an error if the request contradicts the Agreement. Most options may be omitted on later nodes.
func (p *Plan) checkAgreed(found *Inventory) error {
	req := p.req
	switch {
	case !req.Covers(p.Manifest):
		return p.contradicted(fmt.Sprintf("it restores cluster %s with history %s", p.Source, p.Manifest.History.ID))
	case p.Rehearsal && !req.Rehearsal: // a real restore must not continue a forgotten rehearsal
		return p.contradicted("it has --rehearsal")
	case req.Rehearsal && !p.Rehearsal:
		return p.contradicted("it is not a rehearsal")
	}
	if !req.At.IsZero() {
		// Points that appeared after the first node ran do not count.
		known := &Inventory{Points: slices.DeleteFunc(slices.Clone(found.Points), func(m *point.Point) bool {
			return m.Time.After(p.Created) && m.ID != p.Point
		})}
		chosen, err := known.Choose(Selector{History: p.Manifest.History.ID, At: req.At})
		if err != nil || chosen.ID != p.Point {
			return p.contradicted("it restores the backup of " + timeText(p.Manifest.Time))
		}
	}
	topics := slices.Compact(slices.Sorted(slices.Values(req.Topics)))
	tiersInPlace := !p.Download && p.Manifest.TieredPartitions > 0
	switch {
	case len(topics) > 0 && len(p.Topics) == 0:
		return p.contradicted("it restores all topics")
	case len(topics) > 0 && !slices.Equal(topics, p.Topics):
		return p.contradicted(fmt.Sprintf("it restores the topics %q", p.Topics))
	case len(req.Brokers) > 0 && !slices.Equal(sortedSet(req.Brokers), p.Brokers):
		return p.contradicted("its brokers are " + human.IDs(p.Brokers))
	case len(req.Controllers) > 0 && !slices.Equal(controllerIDs(req.Controllers), p.ControllerIDs()):
		return p.contradicted("its controllers are " + human.IDs(p.ControllerIDs()))
	case req.NoExpiry && !p.NoExpiry:
		return p.contradicted("it keeps the topics' retention.ms")
	case req.NoStore && p.Store != nil:
		return p.contradicted("it gives the new cluster this store")
	case req.WithoutSecrets && p.Secrets:
		return p.contradicted("it restores the secrets")
	case tiersInPlace && (req.Download || req.Settings.IsBroker() && !p.keepsStore()):
		return p.contradicted("it leaves the tiered records in this store, which must be each broker's ottla.tier.url")
	}
	if err := p.admit(req.Settings); err != nil {
		return p.contradicted(err.Error())
	}
	return nil
}

func (p *Plan) contradicted(difference string) error {
	return fmt.Errorf("%w at %s: %s. Use the same options on all nodes, or cancel it with --abandon",
		ErrStarted, timeText(p.Created), difference)
}

// open loads the metadata of the point.
func (p *Plan) open(ctx context.Context) (err error) {
	if p.req.Chosen != nil {
		p.req.Chosen(p.Manifest)
	}
	key := ""
	if p.Secrets {
		key, p.ExposedKey = p.req.Key(p.Manifest)
		if key == "" {
			return errors.New("the secrets of the backup are encrypted: set ottla.backup.key in the " +
				"properties, or restore without them with --without-secrets")
		}
	}
	if p.source, err = openSource(p.req.Store, p.Manifest, key); err != nil {
		return err
	}
	p.Old, err = p.source.image(ctx)
	return err
}

// listPartitions sets p.Partitions from the point's partitions and their replicas in the new metadata.
func (p *Plan) listPartitions(ctx context.Context) error {
	saved, err := p.source.partitions(ctx, p.Old, p.restores)
	if err != nil {
		return err
	}
	for _, part := range saved {
		topic, _ := p.New.TopicByID(part.TopicID)
		placed, _ := topic.Partition(part.Index)
		p.Partitions = append(p.Partitions, Partition{
			Partition: part,
			Replicas:  placed.Replicas,
			Epoch:     placed.LeaderEpoch,
		})
	}
	return nil
}

// saved returns the partitions of the new cluster as the point has them.
func (p *Plan) saved() (parts []point.Partition) {
	for _, part := range p.Partitions {
		parts = append(parts, part.Partition)
	}
	return parts
}

// CopyBytes returns how much each replica of a partition reads from the store.
func (p *Plan) CopyBytes(part Partition) int64 {
	if p.Download {
		return part.Bytes() + part.TieredBytes()
	}
	return part.Bytes()
}

// LocalBytes returns how much this node reads from the store.
func (p *Plan) LocalBytes() (size int64) {
	for _, part := range p.local() {
		size += p.CopyBytes(part)
	}
	return size
}

// local returns the partitions that have a replica on this node.
func (p *Plan) local() []Partition {
	return slices.DeleteFunc(slices.Clone(p.Partitions), func(part Partition) bool {
		return !slices.Contains(part.Replicas, p.Node)
	})
}

// Abandon cancels the unfinished restores of the cluster that a node's properties describe, and returns
// the IDs of their new clusters. It leaves all disks alone.
func Abandon(ctx context.Context, req *Request) (abandoned []model.ClusterID, _ error) {
	found, err := NewInventory(ctx, req.Store, req.Cluster)
	if err != nil {
		return nil, err
	}
	for _, t := range found.attempts {
		unfinished := len(t.remaining()) > 0 && req.concerns(t)
		if !unfinished && !t.mayBeOpen(time.Now()) {
			continue
		}
		if err := point.RemoveNotes(ctx, req.Store, t.keys...); err != nil {
			return abandoned, err
		}
		t.holder(req).release(ctx)
		abandoned = append(abandoned, t.Cluster) // its pins stay: a part of the cluster may be running
	}
	return abandoned, nil
}

func randomID() model.UUID { return model.RandomUUID(randomUint64) }

func randomUint64() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails
	return binary.LittleEndian.Uint64(b[:])
}
