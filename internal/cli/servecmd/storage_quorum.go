package servecmd

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/security/sasl"
	"ottla.dev/ottla/internal/sys/vfs"
)

// quorumBootstrap holds the flags of `storage format` that define the initial controller quorum
// (KIP-853), the initial feature levels and the initial SCRAM users.
type quorumBootstrap struct {
	settings   *config.Config
	standalone bool
	noInitial  bool
	initial    string
	voters     []quorum.Voter                      // parsed from initial
	scram      []string                            // --add-scram
	users      []*record.UserScramCredentialRecord // parsed from scram
	release    string                              // --release-version
	features   []string                            // --feature
	levels     []feature.Level                     // parsed from release and features
}

// check parses the flags and validates them against the node's configuration.
func (b *quorumBootstrap) check() error {
	for _, text := range b.scram {
		u, err := sasl.ParseUser(text)
		if err != nil {
			return fmt.Errorf("--add-scram: %w", err)
		}
		b.users = append(b.users, u)
	}
	if err := b.checkFeatures(); err != nil {
		return err
	}
	if !b.standalone && !b.noInitial && b.initial == "" {
		return nil
	}
	s := b.settings
	switch {
	case !s.IsController() && !b.noInitial:
		return errors.New("--standalone and --initial-controllers require the controller role in process.roles")
	case len(s.Voters()) > 0:
		return errors.New("controller.quorum.voters is set, which defines a static quorum; " +
			"remove it to use --standalone, --initial-controllers or --no-initial-controllers")
	case b.initial == "":
		return nil
	}
	listener := s.AdvertisedControllers()[0].Name
	for _, text := range strings.Split(b.initial, ",") {
		v, err := parseInitial(text, listener)
		if err != nil {
			return fmt.Errorf("--initial-controllers: %q: %w", text, err)
		}
		b.voters = append(b.voters, v)
	}
	if b.own() < 0 {
		return fmt.Errorf(
			"--initial-controllers does not include this node (node.id %d); use --no-initial-controllers for a controller that joins later",
			s.NodeID())
	}
	return nil
}

// parseInitial parses an entry of --initial-controllers: id@host:port:directory.
func parseInitial(text, listener string) (v quorum.Voter, err error) {
	id, rest, ok := strings.Cut(text, "@")
	at := strings.LastIndexByte(rest, ':')
	if !ok || at < 0 {
		return v, errors.New("expected id@host:port:directory")
	}
	addr := rest[:at]
	dir := rest[at+1:]
	colon := strings.LastIndexByte(addr, ':')
	if colon <= 0 {
		return v, errors.New("expected id@host:port:directory")
	}
	n, err := strconv.ParseInt(id, 10, 32)
	if err != nil || n < 0 {
		return v, fmt.Errorf("invalid node.id %q", id)
	}
	port, err := strconv.ParseUint(addr[colon+1:], 10, 16)
	if err != nil || port == 0 {
		return v, fmt.Errorf("invalid port %q", addr[colon+1:])
	}
	v = quorum.Voter{
		ID:       model.NodeID(n),
		Listener: listener,
		Host:     strings.Trim(addr[:colon], "[]"),
		Port:     uint16(port),
	}
	if v.DirectoryID, err = model.ParseUUID(dir); err != nil || v.DirectoryID == model.ZeroUUID {
		return v, fmt.Errorf(
			"invalid directory ID %q; generate one for each controller with `ottla storage random-uuid`", dir)
	}
	return v, nil
}

// own returns the index of this node among the initial controllers, or -1.
func (b *quorumBootstrap) own() int {
	return slices.IndexFunc(b.voters, func(v quorum.Voter) bool { return v.ID == b.settings.NodeID() })
}

// directory returns the ID for a new log directory: the ID from --initial-controllers for the
// metadata log directory, and otherwise a random one.
func (b *quorumBootstrap) directory(path string) model.UUID {
	if i := b.own(); i >= 0 && path == b.settings.MetadataLogDir() {
		return b.voters[i].DirectoryID
	}
	return model.RandomUUID(randomUint64)
}

// write stores the initial voters and users in the metadata log directory.
func (b *quorumBootstrap) write(dir model.UUID) error {
	s := b.settings
	voters := b.voters
	switch {
	case b.standalone:
		l := s.AdvertisedControllers()[0]
		if l.Port == 0 {
			return nil // the port is not known yet, and the node starts as the only voter anyway
		}
		host := l.Host
		if host == "" {
			host = "localhost"
		}
		voters = []quorum.Voter{{ID: s.NodeID(), DirectoryID: dir, Listener: l.Name, Host: host, Port: uint16(l.Port)}}
	case b.noInitial, b.initial != "", len(b.users) > 0, b.release != "", len(b.features) > 0:
	default:
		return nil
	}
	if !s.IsController() {
		return nil // a broker fetches its metadata from the controllers
	}
	return quorum.Format(vfs.OS(), s.MetadataLogDir(), voters, b.levels, b.users, time.Now().UnixMilli())
}
