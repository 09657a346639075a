package acl

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// model is a reference implementation that applies the StandardAuthorizer's rules by scanning all
// bindings.
type model struct {
	cfg      Config
	bindings []Binding
}

func (m *model) allows(principal, host string, op Operation, t ResourceType, name string) bool {
	if slices.Contains(m.cfg.SuperUsers, principal) {
		return true
	}
	covered := false
	allowed := false
	for i := range m.bindings {
		b := &m.bindings[i]
		if b.Type != t || !covers(b, name) {
			continue
		}
		covered = true
		if b.Principal != principal && b.Principal != Everyone || !fromHost(b.Host, host) || !about(b, op) {
			continue
		}
		if b.Permission == Deny {
			return false
		}
		allowed = true
	}
	return allowed || !covered && m.cfg.AllowEveryone
}

func covers(b *Binding, name string) bool {
	if b.Pattern == Prefixed {
		return strings.HasPrefix(name, b.Name)
	}
	return b.Name == name || b.Name == Wildcard
}

func fromHost(rule, host string) bool {
	if prefix, err := ParseRange(rule); err == nil {
		addr, err := netip.ParseAddr(host)
		return err == nil && prefix.Contains(addr)
	}
	return rule == Wildcard || rule == host
}

func about(b *Binding, op Operation) bool {
	if b.Operation == All || b.Operation == op {
		return true
	}
	if b.Permission == Deny {
		return false
	}
	switch op {
	case Describe:
		return slices.Contains([]Operation{Read, Write, Delete, Alter}, b.Operation)
	case DescribeConfigs:
		return b.Operation == AlterConfigs
	}
	return false
}

// some is the reference for AllowsSome, following authorizeByResourceType of Kafka's Authorizer.
func (m *model) some(principal, host string, op Operation, t ResourceType) bool {
	if m.allows(principal, host, op, t, "hardcode") {
		return true
	}
	var allow, deny []*Binding
	for i := range m.bindings {
		b := &m.bindings[i]
		if b.Type != t || b.Principal != principal && b.Principal != Everyone || !fromHost(b.Host, host) ||
			b.Operation != op && b.Operation != All {
			continue
		}
		switch {
		case b.Permission == Allow:
			allow = append(allow, b)
		case b.Name == Wildcard && b.Pattern == Literal:
			return false
		default:
			deny = append(deny, b)
		}
	}
	return slices.ContainsFunc(allow, func(a *Binding) bool {
		if a.Name == Wildcard && a.Pattern == Literal {
			return true
		}
		return !slices.ContainsFunc(deny, func(d *Binding) bool {
			return d.Pattern == Prefixed && strings.HasPrefix(a.Name, d.Name) ||
				*d == Binding{d.Type, a.Name, a.Pattern, d.Principal, d.Host, d.Operation, d.Permission} &&
					a.Pattern == Literal
		})
	})
}

var (
	someNames      = []string{"a", "ab", "abc", "b", "*", "*a", "hard", "kafka-cluster"}
	somePrincipals = []string{"User:a", "User:b", Everyone, "Group:a"}
	someHosts      = []string{"10.0.0.1", "10.0.1.1", "0:0:0:0:0:0:0:1"}
	someRules      = append([]string{Wildcard, "10.0.0.0/24", "10.0.0.1/8", "0:0::/64", "/", "10.0.0.0/99", "::1"},
		someHosts...)
)

func drawBinding(t *rapid.T) Binding {
	return Binding{
		Type:       rapid.SampledFrom([]ResourceType{Topic, Cluster}).Draw(t, "type"),
		Name:       rapid.SampledFrom(someNames).Draw(t, "name"),
		Pattern:    rapid.SampledFrom([]Pattern{Literal, Prefixed}).Draw(t, "pattern"),
		Principal:  rapid.SampledFrom(somePrincipals).Draw(t, "principal"),
		Host:       rapid.SampledFrom(someRules).Draw(t, "host"),
		Operation:  Operation(rapid.IntRange(int(All), int(AlterConfigs)).Draw(t, "operation")),
		Permission: rapid.SampledFrom([]Permission{Allow, Allow, Deny}).Draw(t, "permission"),
	}
}

func TestAuthorizerMatchesReferenceModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		cfg := Config{AllowEveryone: rapid.Bool().Draw(t, "open")}
		if rapid.IntRange(0, 9).Draw(t, "super") == 0 {
			cfg.SuperUsers = []string{"User:b"}
		}
		m := &model{cfg: cfg}
		a := New(cfg)
		for range rapid.IntRange(1, 6).Draw(t, "updates") {
			before := a
			had := slices.Clone(m.bindings)
			var removed []Binding
			added := rapid.SliceOfN(rapid.Custom(drawBinding), 0, 4).Draw(t, "added")
			for range rapid.IntRange(0, min(3, len(m.bindings))).Draw(t, "removals") {
				at := rapid.IntRange(0, len(m.bindings)-1).Draw(t, "which")
				removed = append(removed, m.bindings[at])
				m.bindings = slices.Delete(m.bindings, at, at+1)
			}
			m.bindings = append(m.bindings, added...)
			a = a.Update(added, removed)
			same(t, a, m)
			same(t, before, &model{cfg, had}) // the previous Authorizer is unchanged
		}
		if a = a.Update(nil, m.bindings); a.indexes != [types]*index{} {
			t.Fatalf("without bindings something is left: %v", a.indexes)
		}
	})
}

func same(t *rapid.T, a *Authorizer, m *model) {
	if a.Len() != len(m.bindings) {
		t.Fatalf("%d bindings, want %d", a.Len(), len(m.bindings))
	}
	for _, principal := range somePrincipals {
		for _, host := range someHosts {
			who := NewSubject(principal, ParseHost(host))
			for _, kind := range []ResourceType{Topic, Cluster, Group} {
				for op := Read; op <= AlterConfigs; op++ {
					for _, name := range someNames {
						got := a.Explain(who, op, kind, name)
						want := m.allows(principal, host, op, kind, name)
						if got.Allowed != want {
							t.Fatalf("%s %s %s %s %s: %+v, want %v\n%v",
								principal, host, op, kind, name, got, want, m.bindings)
						} else if b := got.Binding; b != nil &&
							!(covers(b, name) && fromHost(b.Host, host) && about(b, op) &&
								(b.Permission == Allow) == want) {
							t.Fatalf("%s %s %s %s %s: decided by %v, which is not about it",
								principal, host, op, kind, name, b)
						}
					}
					if got, want := a.AllowsSome(who, op, kind), m.some(principal, host, op, kind); got != want {
						t.Fatalf("%s %s %s some %s: %v, want %v\n%v", principal, host, op, kind, got, want, m.bindings)
					}
				}
			}
		}
	}
}

func TestDecisionsExplainTheirReason(t *testing.T) {
	read := Binding{Topic, "orders", Prefixed, "User:ann", "10.0.0.0/8", Read, Allow}
	deny := Binding{Topic, "orders-secret", Literal, Everyone, Wildcard, All, Deny}
	a := New(Config{SuperUsers: []string{"User:root"}}).Update([]Binding{read, deny}, nil)
	for _, c := range []struct {
		who, host string
		op        Operation
		topic     string
		want      string
	}{
		{"User:root", "1.2.3.4", Write, "orders-secret", "true super.users: the principal may do everything"},
		{
			"User:ann", "10.9.9.9", Describe, "orders-eu",
			`true User:ann from 10.0.0.0/8 may READ PREFIXED TOPIC "orders"`,
		},
		{"User:ann", "10.9.9.9", Read, "orders-secret", `false User:* may not ALL LITERAL TOPIC "orders-secret"`},
		{
			"User:ann", "11.9.9.9", Read, "orders-eu",
			"false ACLs cover the resource, but none is for this principal, host and operation",
		},
		{"User:ann", "10.9.9.9", Read, "other", "false no ACL covers the resource"},
	} {
		d := a.Explain(NewSubject(c.who, ParseHost(c.host)), c.op, Topic, c.topic)
		if got := fmt.Sprint(d.Allowed, " ", d); got != c.want {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

func TestHostsAreWrittenAsJavaDoes(t *testing.T) {
	for text, want := range map[string]string{
		"127.0.0.1":       "127.0.0.1",
		"::ffff:10.0.0.1": "10.0.0.1",
		"::1":             "0:0:0:0:0:0:0:1",
		"2001:db8::a0b":   "2001:db8:0:0:0:0:0:a0b",
		"fe80::1%eth0":    "fe80:0:0:0:0:0:0:1%eth0", "memory": "memory",
	} {
		if got := ParseHost(text).String(); got != want {
			t.Errorf("%s becomes %s, want %s", text, got, want)
		}
	}
}

func TestRangeParsingMatchesKafka(t *testing.T) {
	for text, want := range map[string]string{
		"10.0.0.0/8": "10.0.0.0/8", "10.1.2.3/8": "10.0.0.0/8", "010.001.0.0/08": "10.0.0.0/8",
		"0.0.0.0/0": "0.0.0.0/0", "1.2.3.4/32": "1.2.3.4/32",
		"::/0": "::/0", "2001:db8::1/32": "2001:db8::/32", "[::1]/128": "::1/128",
		"10.0.0.0/33": "", "10.0.0/8": "", "10.0.0.256/8": "", "10.0.0.0/": "", "/8": "", "10.0.0.0/8/8": "",
		"10.0.0.0": "", "::1/129": "", "::1/-1": "",
		"::ffff:10.0.0.0/104": "", "fe80::1%eth0/64": "", "host:x/8": "", "+1.0.0.0/8": "", "": "",
	} {
		r, err := ParseRange(text)
		if got := r.String(); err == nil && got != want || err != nil && want != "" {
			t.Errorf("%q is %s, %v; want %q", text, got, err, want)
		}
	}
}

func TestNamesAreReadBack(t *testing.T) {
	for op := All; op <= TwoPhaseCommit; op++ {
		for _, text := range []string{
			op.String(), strings.ToLower(op.String()), strings.ReplaceAll(op.String(), "_", ""),
		} {
			if got, err := ParseOperation(text); err != nil || got != op {
				t.Errorf("%s is %v, %v", text, got, err)
			}
		}
	}
	for _, bad := range []string{"", "ANY", "UNKNOWN(9)"} {
		if got, err := ParseResourceType(bad); err == nil {
			t.Errorf("%q is %v", bad, got)
		}
	}
}

func FuzzParseRange(f *testing.F) {
	for _, s := range []string{"10.0.0.0/8", "::1/64", "[::]/0", "1.2.3.4/", "/", "a:b/1"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		if r, err := ParseRange(s); err == nil && (!r.IsValid() || !strings.Contains(s, "/")) {
			t.Errorf("%q is %v", s, r)
		}
	})
}

// many returns n bindings typical of a large cluster: users with ACLs on their team's topic prefix,
// on single topics and on groups.
func many(n int) []Binding {
	r := rand.New(rand.NewPCG(1, 2))
	out := map[Binding]struct{}{}
	for len(out) < n {
		team := r.IntN(n/100 + 1)
		b := Binding{
			Topic, fmt.Sprintf("team-%d.topic-%d", team, r.IntN(30)), Literal,
			fmt.Sprintf("User:team-%d-user-%d", team, r.IntN(10)), Wildcard, Read + Operation(r.IntN(6)), Allow,
		}
		switch r.IntN(10) {
		case 0:
			b.Type = Group
			b.Name = "group-" + b.Name
		case 1:
			b.Name = b.Name[:strings.IndexByte(b.Name, '.')+1]
			b.Pattern = Prefixed
		case 2:
			b.Host = fmt.Sprintf("10.%d.0.0/16", team%256)
		case 3:
			b.Permission = Deny
			b.Host = fmt.Sprintf("192.168.0.%d", r.IntN(256))
		}
		out[b] = struct{}{}
	}
	list := slices.Collect(maps.Keys(out))
	slices.SortFunc(list, func(a, b Binding) int { return strings.Compare(a.String(), b.String()) })
	return list
}

func TestChecksDoNotAllocate(t *testing.T) {
	a := New(Config{SuperUsers: []string{"User:root"}}).Update(many(1000), nil)
	who := NewSubject("User:team-3-user-4", ParseHost("10.3.0.7"))
	name := "team-3.topic-17"
	if n := testing.AllocsPerRun(100, func() { a.Explain(who, Write, Topic, name) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

// BenchmarkAsk measures one check against 100,000 bindings. It looks up the literal name, the
// wildcard and two prefix lengths.
func BenchmarkAsk(b *testing.B) {
	all := many(100_000)
	a := New(Config{}).Update(all, nil)
	who := make([]Subject, 1000)
	names := make([]string, len(who))
	for i := range who {
		at := &all[i*len(all)/len(who)]
		who[i] = NewSubject(at.Principal, ParseHost("10.3.0.7"))
		names[i] = at.Name
	}
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		a.Explain(who[i%len(who)], Write, Topic, names[i%len(who)])
	}
}

// BenchmarkAskSome measures AllowsSome, which scans all bindings.
func BenchmarkAskSome(b *testing.B) {
	a := New(Config{}).Update(many(100_000), nil)
	who := NewSubject("User:nobody", ParseHost("10.3.0.7"))
	b.ReportAllocs()
	for b.Loop() {
		a.AllowsSome(who, Write, Topic)
	}
}

// BenchmarkUpdate measures adding and removing one binding among 100,000.
func BenchmarkUpdate(b *testing.B) {
	all := many(100_000)
	a := New(Config{}).Update(all, nil)
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		at := i % len(all)
		a = a.Update(all[at:at+1], all[at:at+1])
	}
}

// BenchmarkLoad measures building the index of 100,000 bindings.
func BenchmarkLoad(b *testing.B) {
	all := many(100_000)
	b.ReportAllocs()
	for b.Loop() {
		New(Config{}).Update(all, nil)
	}
}
