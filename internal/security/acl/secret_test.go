package acl

import "testing"

func TestWhatReachesASecretTopic(t *testing.T) {
	rule := func(who string, p Permission, pattern Pattern, name string) Binding {
		return Binding{
			Type: Topic, Name: name, Pattern: pattern, Principal: who, Host: Wildcard, Operation: All, Permission: p,
		}
	}
	const ann = "User:ann"
	all := rule(ann, Allow, Literal, Wildcard)
	literal := rule(ann, Allow, Literal, "configs")
	onCluster := func(who string) Binding {
		b := rule(who, Allow, Literal, ClusterName)
		b.Type = Cluster
		b.Operation = Alter
		return b
	}
	member := Membership(ann, "eng")
	for name, c := range map[string]struct {
		cfg   Config
		rules []Binding
		want  bool
	}{
		"all topics":              {rules: []Binding{all}},
		"all topics for everyone": {rules: []Binding{rule(Everyone, Allow, Literal, Wildcard)}},
		"all topics for a role":   {rules: []Binding{member, rule("Group:eng", Allow, Literal, Wildcard)}},
		"no ACL found":            {cfg: Config{AllowEveryone: true}, rules: []Binding{onCluster("User:root")}},
		"a denial of all topics":  {rules: []Binding{literal, rule(ann, Deny, Literal, Wildcard)}},
		"only the cluster":        {rules: []Binding{onCluster(ann)}},

		"its name":            {rules: []Binding{all, literal}, want: true},
		"a prefix":            {rules: []Binding{all, rule(ann, Allow, Prefixed, "con")}, want: true},
		"its name for a role": {rules: []Binding{member, rule("Group:eng", Allow, Literal, "configs")}, want: true},
		"a super user":        {cfg: Config{SuperUsers: []string{ann}}, want: true},
		"an administrator":    {rules: []Binding{all, onCluster(ann)}, want: true},
		"an open cluster":     {cfg: Config{AllowEveryone: true}, want: true},
	} {
		c.cfg.Groups = true
		c.cfg.SecretTopics = []string{"configs"}
		a := New(c.cfg).Update(c.rules, nil)
		who := NewSubject(ann, ParseHost("10.0.0.1"))
		for _, op := range Operations(Topic) {
			if d := a.Explain(who, op, Topic, "configs"); d.Allowed != c.want {
				t.Errorf("%s, %s: allowed is %t: %s", name, op, d.Allowed, d)
			}
			if a.Allows(who, op, Topic, "orders") != a.WithSecretTopics(nil).Allows(who, op, Topic, "orders") {
				t.Errorf("%s, %s: the mark changes the access to another topic", name, op)
			}
		}
	}
}
