package httpauth

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/sys/listener"
)

// Permission is what a request requires. The zero value requires ALTER on the cluster, which
// allows every request.
type Permission struct {
	Level     Level
	Topic     string            // with WriteTopic and TopicOperation
	Operation kmsg.ACLOperation // with TopicOperation
}

// Level is a kind of Permission.
type Level int8

// The levels.
const (
	AlterCluster    Level = iota
	DescribeCluster       // DESCRIBE on the cluster
	WriteTopic            // WRITE on Permission.Topic
	AnyUser               // a login, or else DESCRIBE on the cluster
	Public                // nothing
	TopicOperation        // Permission.Operation on Permission.Topic
)

func (p Permission) String() string {
	switch p.Level {
	case DescribeCluster:
		return "DESCRIBE on the cluster"
	case AnyUser:
		return "a login or DESCRIBE on the cluster"
	case WriteTopic:
		return "WRITE on topic " + p.Topic + " or ALTER on the cluster"
	case TopicOperation:
		return p.Operation.String() + " on topic " + p.Topic + " or ALTER on the cluster"
	default:
		return "ALTER on the cluster"
	}
}

// operations are bit sets of a user's authorized operations, as in Kafka's responses.
type operations struct {
	cluster, topic int32
	anonymous      bool
}

func (o operations) allow(p Permission) bool {
	has := func(set int32, op kmsg.ACLOperation) bool { return set&(1<<op) != 0 }
	return p.Level == AnyUser && !o.anonymous || has(o.cluster, kmsg.ACLOperationAlter) ||
		(p.Level == DescribeCluster || p.Level == AnyUser) && has(o.cluster, kmsg.ACLOperationDescribe) ||
		p.Level == WriteTopic && has(o.topic, kmsg.ACLOperationWrite) ||
		p.Level == TopicOperation && has(o.topic, p.Operation)
}

func (s *Server) authorize(w http.ResponseWriter, r *http.Request) bool {
	if s.cfg.Users == nil {
		return true
	}
	need := s.cfg.Need(r)
	if need.Level == Public {
		return true
	}
	users := s.cfg.Users
	challenge := func(message string) bool {
		listener.Challenge(w.Header(), users.TakesPasswords(), users.TakesTokens())
		return reject(w, http.StatusUnauthorized, "%s", message)
	}
	by := users.CallerOf(r)
	denied, err := users.Denied(r.Context(), by, []Permission{need})
	couldLogIn := users.TakesLogins() && by.IsGuest()
	switch {
	case couldLogIn && (err != nil || denied[need] && !users.knowsCertificate(r.Context(), by)):
		ways := Ways(users.TakesPasswords(), users.TakesTokens())
		return challenge("Authentication is required: send " + strings.Join(ways, ", or "))
	case errors.Is(err, ErrCredentials):
		s.cfg.Log.Info("HTTP authentication failed", "client", r.RemoteAddr) // the name may be a mistyped password
		return challenge("Authentication failed: " + err.Error())
	case err != nil:
		s.cfg.Log.Warn("cannot check credentials with the cluster", "client", r.RemoteAddr, "error", err)
		return reject(w, http.StatusServiceUnavailable,
			"Cannot check the credentials with the cluster; the server's log has the cause")
	case denied[need]:
		s.cfg.Log.Info("HTTP request denied", "user", by.User, "client", r.RemoteAddr, "method", r.Method,
			"requires", need.String())
		return reject(w, http.StatusForbidden, "%s is not authorized: the request requires %s", by, need)
	}
	return true
}

// withSender lets the handler of an authorized request check further rights.
func (s *Server) withSender(r *http.Request) *http.Request {
	if s.cfg.Users == nil {
		return r
	}
	return r.WithContext(WithSender(r.Context(), s.cfg.Users.Sender(s.cfg.Users.CallerOf(r))))
}

// knowsCertificate reports whether a guest's certificate has logged it in, so that a denial is not for lack of a login.
func (u *Users) knowsCertificate(ctx context.Context, by Caller) bool {
	if by.TLS == nil {
		return false
	}
	denied, err := u.Denied(ctx, by, []Permission{{Level: AnyUser}})
	return err == nil && len(denied) == 0
}

// Ways names the credentials of a listener.Challenge, for a message.
func Ways(passwords, tokens bool) (names []string) {
	if passwords {
		names = append(names, "the name and password of a user of the cluster (HTTP Basic)")
	}
	if tokens {
		names = append(names, "an OAuth token (Bearer)")
	}
	return names
}

// ConnectPermission returns what a request to Kafka Connect's REST interface requires. Configs may
// hold passwords, so reading one requires as much as changing it.
func ConnectPermission(r *http.Request) Permission {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		return Permission{}
	}
	switch path := segments(r); {
	case path.is("health"):
		return Permission{Level: Public}
	case path.is("iceberg", "topics", "*") && isTopicName(path[2]):
		return Permission{Level: TopicOperation, Topic: path[2], Operation: kmsg.ACLOperationRead}
	case path.is("connectors") &&
		!slices.ContainsFunc(r.URL.Query()["expand"], func(v string) bool { return v != "status" }),
		path.is(""), path.is("metrics"), path.is("connector-plugins"), path.is("connector-plugins", "*", "config"),
		path.is("connectors", "*", "status"), path.is("connectors", "*", "topics"),
		path.is("connectors", "*", "tasks", "*", "status"), path.is("iceberg", "topics"):
		return Permission{Level: DescribeCluster}
	}
	return Permission{}
}

// RegistryPermission returns what a request to the schema registry requires. Every user may send a read, and the
// registry then decides by the request's Sender which schemas it shows.
func RegistryPermission(r *http.Request) Permission {
	path := segments(r)
	post := r.Method == http.MethodPost
	inContext := len(path) > 2 && path[:2].is("contexts", "*") // whose subjects are not topic names
	if inContext {
		path = path[2:]
	}
	reads := r.Method == http.MethodGet || r.Method == http.MethodHead
	switch {
	case reads && !inContext && (path.is("") || path.is("health")): // probes have no credentials
		return Permission{Level: Public}
	case reads && !inContext && path.is("metrics"): // as for the metrics of a node
		return Permission{Level: DescribeCluster}
	case reads, post && path.is("subjects", "*"),
		post &&
			(path.is("compatibility", "subjects", "*", "versions") ||
				path.is("compatibility", "subjects", "*", "versions", "*")):
		return Permission{Level: AnyUser}
	case post && !inContext && path.is("subjects", "*", "versions"):
		topic, ok := strings.CutSuffix(path[1], "-value")
		if !ok {
			topic = strings.TrimSuffix(topic, "-key")
		}
		if isTopicName(topic) {
			return Permission{Level: WriteTopic, Topic: topic}
		}
	}
	return Permission{}
}

func isTopicName(name string) bool {
	const legal = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-"
	return name != "" && len(name) <= 249 && strings.Trim(name, legal) == ""
}

// route is a path, split as http.ServeMux splits it. Segments stay escaped, so an unusual spelling
// matches no pattern and requires the most.
type route []string

func segments(r *http.Request) route {
	return strings.Split(strings.TrimSuffix(strings.TrimPrefix(r.URL.EscapedPath(), "/"), "/"), "/")
}

func (r route) is(pattern ...string) bool {
	return slices.EqualFunc(r, pattern, func(segment, want string) bool {
		return segment == want || want == "*" && segment != "" && segment != "." && segment != ".."
	})
}
