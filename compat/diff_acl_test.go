package compat_test

import (
	"context"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/wait"
)

// These tests compare authorization on two brokers that have Apache Kafka's StandardAuthorizer and
// the same ACLs. Users are identified by IP address: every client is User:ANONYMOUS, and each
// permission set below belongs to one address in 127.0.0.0/8. The administrator and the brokers'
// own connections use 127.0.0.1. This needs no authentication, and also tests host matching.

// A grant is one ACL of a permission set: permission, operation and resource. The resource is the
// case's topic, group or transactional ID ($t, $g, $x), or the wildcard (*).
type grant struct {
	kind    kmsg.ACLResourceType
	name    string // "" for the cluster
	pattern kmsg.ACLResourcePatternType
	op      kmsg.ACLOperation
	deny    bool
}

// A right is the permission set of one user.
type right struct {
	name   string
	grants []grant
}

// rights returns the permission sets, one per user.
func rights() (all []right) {
	add := func(name string, grants ...grant) { all = append(all, right{name, grants}) }
	on := func(kind kmsg.ACLResourceType, name string, op kmsg.ACLOperation) grant {
		return grant{kind, name, kmsg.ACLResourcePatternTypeLiteral, op, false}
	}
	const (
		topic   = kmsg.ACLResourceTypeTopic
		group   = kmsg.ACLResourceTypeGroup
		cluster = kmsg.ACLResourceTypeCluster
		txn     = kmsg.ACLResourceTypeTransactionalId
	)
	const (
		read     = kmsg.ACLOperationRead
		write    = kmsg.ACLOperationWrite
		describe = kmsg.ACLOperationDescribe
		every    = kmsg.ACLOperationAll
	)
	add("nothing")
	for kind, ops := range map[kmsg.ACLResourceType][]kmsg.ACLOperation{
		cluster: {
			every, kmsg.ACLOperationCreate, kmsg.ACLOperationDelete, kmsg.ACLOperationAlter, describe,
			kmsg.ACLOperationClusterAction, kmsg.ACLOperationDescribeConfigs, kmsg.ACLOperationAlterConfigs,
			kmsg.ACLOperationIdempotentWrite,
		},
		topic: {
			every, read, write, kmsg.ACLOperationCreate, kmsg.ACLOperationDelete, kmsg.ACLOperationAlter, describe,
			kmsg.ACLOperationDescribeConfigs, kmsg.ACLOperationAlterConfigs,
		},
		group: {
			every, read, kmsg.ACLOperationDelete, describe, kmsg.ACLOperationDescribeConfigs,
			kmsg.ACLOperationAlterConfigs,
		},
		txn: {every, write, describe},
	} {
		name := map[kmsg.ACLResourceType]string{topic: "$t", group: "$g", txn: "$x"}[kind]
		for _, op := range ops {
			add(fmt.Sprint(kind, " ", op), on(kind, name, op))
		}
	}
	add("all topics DESCRIBE", on(topic, "*", describe))
	add("all groups DESCRIBE", on(group, "*", describe))
	add(
		"prefixed READ",
		grant{topic, "$t", kmsg.ACLResourcePatternTypePrefixed, read, false},
		grant{group, "$g", kmsg.ACLResourcePatternTypePrefixed, read, false},
	)
	add("group and topic READ", on(group, "$g", read), on(topic, "$t", read))
	add("group and topic DESCRIBE", on(group, "$g", describe), on(topic, "$t", describe))
	add("group DELETE, topic READ", on(group, "$g", kmsg.ACLOperationDelete), on(topic, "$t", read))
	add("txn and topic WRITE", on(txn, "$x", write), on(topic, "$t", write))
	add("txn WRITE, group READ", on(txn, "$x", write), on(group, "$g", read))
	add("txn WRITE, group and topic READ", on(txn, "$x", write), on(group, "$g", read), on(topic, "$t", read))
	everything := []grant{on(topic, "*", every), on(group, "*", every), on(txn, "*", every), on(cluster, "", every)}
	add("everything", everything...)
	add("everything but topic READ",
		append(slices.Clone(everything), grant{topic, "$t", kmsg.ACLResourcePatternTypeLiteral, read, true})...)
	add("everything but topic ALL",
		append(slices.Clone(everything), grant{topic, "$t", kmsg.ACLResourcePatternTypePrefixed, every, true})...)
	add("everything but cluster ALL",
		append(slices.Clone(everything), grant{cluster, "", kmsg.ACLResourcePatternTypeLiteral, every, true})...)
	slices.SortStableFunc(all, func(a, b right) int { return strings.Compare(a.name, b.name) })
	return all
}

// user returns the IP address that has permission set i.
func user(i int) string { return fmt.Sprintf("127.0.1.%d", i+1) }

// TestDiffACLs compares the responses of Apache Kafka and Ottla for each permission set.
func TestDiffACLs(t *testing.T) {
	setUp(t)
	t.Parallel()
	files, err := os.ReadFile(filepath.Join("testdata/acl", "cases.txt"))
	if err != nil {
		t.Fatal(err)
	}
	cases, err := parseCases(string(files))
	if err != nil {
		t.Fatalf("cases.txt:%v", err)
	}
	known := loadKnown(t, "../acl/differences.txt")
	p := startPair(
		t,
		"acls",
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"allow.everyone.if.no.acl.found=true",
		"auto.create.topics.enable=true",
		"default.replication.factor=3", // one broker cannot satisfy this replication factor, so auto-creation always fails
		"log.retention.ms=-1",
		"log.flush.interval.messages=9223372036854775807",
	)
	for _, b := range p.running() {
		if err := b.secure(rights()); err != nil {
			t.Fatalf("%s: %v", b.kind, err)
		}
	}
	t.Run("written", func(t *testing.T) { compareWritten(t, p) })
	c := &aclComparison{known: known, found: map[string][]string{}}
	p.eachRun(t, cases, 4, func(t *testing.T, one caseRun) {
		some := rights()
		if one.version != slices.Max(one.c.sweep(p.ranges, one.on)) { // authorization is the same in all versions; only the formats differ
			some = slices.DeleteFunc(some, func(r right) bool {
				return r.name != "nothing" && r.name != "everything" && r.name != "group READ" &&
					r.name != "everything but topic READ"
			})
		}
		c.compare(t, p, one, some)
	})
	for _, d := range slices.Sorted(maps.Keys(c.found)) {
		t.Logf("%s\n    %s", d, strings.Join(c.found[d], "\n    "))
	}
	t.Logf("%d responses compared", c.answers)
	if flagRun() == "" {
		completeACLs(t, cases, p.ottla)
		if !t.Failed() {
			known.unused(t, false)
		}
	}
}

// compareWritten compares the ACL records in the metadata logs.
func compareWritten(t *testing.T, p *pair) {
	c, err := parseCases(aclsWritten)
	if err != nil {
		t.Fatal(err)
	}
	responses, found := p.compare(t, trial{
		caseRun: caseRun{c[0], 3, "broker"},
		play:    func(s *side) ([]*normalizedResponse, error) { return s.playCase(c[0], 3, "broker") },
		unexpected: func(kafka, ottla []*normalizedResponse) []located {
			found, _ := knownDifferences{}.unexpected(kafka, ottla, func(int) string { return "" })
			return found
		},
	})
	for _, d := range found {
		t.Errorf("response %d: %s\n  Kafka %s\n  Ottla %s", d.at, d.path, d.kafka, d.ottla)
	}
	if len(responses) < 6 || !strings.Contains(responses[1].text["record[0]"], "AccessControlEntry") {
		t.Errorf("Kafka has written no ACL: %v", responses)
	}
}

const aclsWritten = `
case CreateACLs written
  CreateACLs Creations:[{ResourceType:2 ResourceName:$acl ResourcePatternType:4 Principal:"User:ann" Host:* Operation:3 PermissionType:3} {ResourceType:3 ResourceName:$g ResourcePatternType:3 Principal:"User:bob" Host:10.0.0.1 Operation:3 PermissionType:2}]
  metalog
  CreateACLs Creations:[{ResourceType:2 ResourceName:$acl ResourcePatternType:4 Principal:"User:ann" Host:* Operation:3 PermissionType:3}]
  metalog
  DeleteACLs Filters:[{ResourceType:2 ResourceName:$acl ResourcePatternType:4 Operation:1 PermissionType:1} {ResourceType:3 ResourceName:$g ResourcePatternType:3 Operation:1 PermissionType:1}]
  metalog
`

// noACLRequired lists the APIs that need no ACL or that require authentication. TestSecurityTools
// compares the authorization of delegation token APIs on a SASL listener.
var noACLRequired = map[kmsg.Key]bool{
	kmsg.ApiVersions: true, kmsg.SASLHandshake: true, kmsg.SASLAuthenticate: true,
	kmsg.CreateDelegationToken:   true,
	kmsg.RenewDelegationToken:    true,
	kmsg.ExpireDelegationToken:   true,
	kmsg.DescribeDelegationToken: true,
}

// completeACLs checks that there is a case for each API on each listener.
func completeACLs(t *testing.T, cases []*diffCase, ottla *peerBroker) {
	for at, keys := range ottla.ranges {
		for key := range keys {
			has := slices.ContainsFunc(cases, func(c *diffCase) bool {
				return c.api == key && slices.Contains(c.on, at)
			})
			if key == kmsg.DescribeUserSCRAMCredentials && at == "controller" {
				continue // Apache Kafka advertises this API on this listener but cannot handle it
			}
			if !has && !noACLRequired[key] {
				t.Errorf("cases.txt: there is no case of %s on the %s's listener", key.Name(), at)
			}
		}
	}
}

// flagRun returns the subtest part of -test.run, or "" if all cases run.
func flagRun() string {
	for _, a := range os.Args {
		if v, ok := strings.CutPrefix(a, "-test.run="); ok {
			_, rest, _ := strings.Cut(v, "/")
			return rest
		}
	}
	return ""
}

// aclComparison is a run of TestDiffACLs.
type aclComparison struct {
	known knownDifferences

	mu      sync.Mutex
	found   map[string][]string // maps each difference between the brokers' responses to the places where it occurred
	answers int
}

// An aclRequest is one request of a test case, sent by the user that has one particular permission
// set.
type aclRequest struct {
	right string
	line  int
}

func (c *aclComparison) compare(t *testing.T, p *pair, one caseRun, some []right) {
	var requests []aclRequest // in the order in which playAsUsers sends them
	for _, r := range some {
		for _, step := range one.c.steps {
			if step.swept {
				requests = append(requests, aclRequest{r.name, step.line})
			}
		}
	}
	responses, found := p.compare(t, trial{
		caseRun: one,
		inputs:  some,
		play: func(s *side) ([]*normalizedResponse, error) {
			return s.playAsUsers(one.c, one.version, one.on, some)
		},
		unexpected: func(kafka, ottla []*normalizedResponse) []located {
			c.mu.Lock()
			defer c.mu.Unlock()
			found, _ := c.known.unexpected(kafka, ottla, func(at int) string {
				return one.String() + " " + requests[at].right
			})
			return found
		},
	})
	for _, f := range found {
		if f.at < 0 {
			t.Fatalf("%s: %s", f.path, f.kafka)
		}
	}
	distinct := map[string]bool{}
	for i, a := range responses {
		distinct[strings.Join(a.paths, " ")+fmt.Sprint(a.text)] = true
		if os.Getenv("OTTLA_DIFF_SHOW") != "" {
			t.Logf("%s, line %d: %v", requests[i].right, requests[i].line, a.text)
		}
	}
	if len(distinct) < 2 {
		t.Errorf("all users get the same response: %v", responses[0].text)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.answers += len(responses)
	for _, f := range found {
		r := requests[f.at]
		text := fmt.Sprintf("%s/%s, line %d: %s\n  Kafka %s\n  Ottla %s",
			one.c.api.Name(), one.c.name, r.line, f.path, f.kafka, f.ottla)
		c.found[text] = append(c.found[text], fmt.Sprintf("v%d-%s %s", one.version, one.on, r.right))
		t.Fail()
	}
}

// playAsUsers runs a case: first the administrator's steps, then the other steps as each user.
func (s *side) playAsUsers(
	c *diffCase, version int16, listener string, some []right,
) (out []*normalizedResponse, err error) {
	defer s.close()
	rest := *c
	rest.steps = slices.DeleteFunc(slices.Clone(c.steps), func(step diffStep) bool { return step.swept })
	if _, err := s.playCase(&rest, version, listener); err != nil {
		return nil, err
	}
	if err := s.allow(some, func(g grant) bool { return strings.HasPrefix(g.name, "$") }); err != nil {
		return nil, err
	}
	for i, r := range rights() {
		if !slices.ContainsFunc(some, func(o right) bool { return o.name == r.name }) {
			continue
		}
		u := *s
		u.from = user(i)
		u.conns = map[string]net.Conn{}
		for _, step := range c.steps {
			if !step.swept {
				continue
			}
			a, err := u.request(step, version, listener)
			if err != nil {
				u.close()
				return out, fmt.Errorf("%s, line %d: %w", r.name, step.line, err)
			}
			out = append(out, a)
		}
		u.close()
	}
	return out, nil
}

// secure grants the administrator all permissions, and grants each user the ACLs that are common to
// all test cases.
func (p *peerBroker) secure(all []right) error {
	s := p.side("")
	defer s.close()
	var admin []kmsg.CreateACLsRequestCreation
	for kind := kmsg.ACLResourceTypeTopic; kind <= kmsg.ACLResourceTypeUser; kind++ {
		name := "*"
		if kind == kmsg.ACLResourceTypeCluster {
			name = ""
		}
		admin = append(admin, s.creation(
			grant{kind, name, kmsg.ACLResourcePatternTypeLiteral, kmsg.ACLOperationAll, false}, "127.0.0.1"))
	}
	if err := s.create(admin); err != nil {
		return err
	}
	return s.allow(all, func(g grant) bool { return !strings.HasPrefix(g.name, "$") })
}

// allow creates the selected ACLs of the given permission sets.
func (s *side) allow(some []right, which func(grant) bool) error {
	var list []kmsg.CreateACLsRequestCreation
	for i, r := range rights() {
		if !slices.ContainsFunc(some, func(o right) bool { return o.name == r.name }) {
			continue
		}
		for _, g := range r.grants {
			if which(g) {
				list = append(list, s.creation(g, user(i)))
			}
		}
	}
	return s.create(list)
}

func (s *side) creation(g grant, host string) kmsg.CreateACLsRequestCreation {
	c := kmsg.NewCreateACLsRequestCreation()
	c.ResourceType = g.kind
	c.ResourceName = s.expand(g.name)
	c.ResourcePatternType = g.pattern
	if g.name == "" {
		c.ResourceName = "kafka-cluster"
	}
	c.Principal = "User:ANONYMOUS"
	c.Host = host
	c.Operation = g.op
	c.PermissionType = kmsg.ACLPermissionTypeAllow
	if g.deny {
		c.PermissionType = kmsg.ACLPermissionTypeDeny
	}
	return c
}

func (s *side) create(list []kmsg.CreateACLsRequestCreation) error {
	req := kmsg.NewPtrCreateACLsRequest()
	resp := kmsg.NewPtrCreateACLsResponse()
	req.Creations = list
	if err := s.roundTrip("broker", 3, req, resp); err != nil {
		return err
	}
	for i, r := range resp.Results {
		if err := kerrOf(r.ErrorCode); err != nil {
			return fmt.Errorf("%+v: %w", list[i], err)
		}
	}
	return s.awaitACL(list[len(list)-1])
}

// awaitACL waits until both listeners report an ACL. Kafka updates its authorizer after its other
// metadata listeners.
func (s *side) awaitACL(c kmsg.CreateACLsRequestCreation) error {
	req := kmsg.NewPtrDescribeACLsRequest()
	req.ResourceType = c.ResourceType
	req.ResourceName = &c.ResourceName
	req.ResourcePatternType = c.ResourcePatternType
	req.Principal = &c.Principal
	req.Host = &c.Host
	req.Operation = c.Operation
	req.PermissionType = c.PermissionType
	for at := range s.listeners {
		err := wait.Poll(context.Background(), setupTimeout, func() error {
			resp := kmsg.NewPtrDescribeACLsResponse()
			if err := s.roundTrip(at, 3, req, resp); err != nil {
				return wait.Stop(err)
			}
			if len(resp.Resources) == 0 {
				return fmt.Errorf("the %s does not know of %+v", at, c)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}
