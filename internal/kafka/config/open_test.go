package config

import (
	"fmt"
	"strings"
	"testing"
)

func loadWith(t *testing.T, lines string) *Config {
	t.Helper()
	props := Default()
	for line := range strings.FieldsSeq(lines) {
		key, value, _ := strings.Cut(line, "=")
		props[key] = value
	}
	c, _, err := LoadOffline(props)
	if err != nil {
		t.Fatalf("%s: %v", lines, err)
	}
	return c
}

func TestOpeningsMustBeStated(t *testing.T) {
	const (
		authorizer = " authorizer.class.name=" + StandardAuthorizer
		protocols  = " inter.broker.listener.name=B listener.security.protocol.map=B:SASL_SSL,P:PLAINTEXT,CONTROLLER:"
		secured    = "listeners=B://n1:1,CONTROLLER://n1:2" + protocols
		broker     = "process.roles=broker listeners=B://n1:1" + protocols + "PLAINTEXT controller.quorum.voters="
	)
	for lines, want := range map[string]Opening{
		"":                   "",
		"super.users=":       "",
		"super.users=User:a": OpenACLs,
		"super.users=User:a authorizer.class.name=": OpenACLs,
		"super.users=User:a" + authorizer:           "",
		"allow.everyone.if.no.acl.found=false":      OpenACLs,
		"allow.everyone.if.no.acl.found=true":       "",
		"ottla.audit.topic=audit":                   OpenACLs,
		"ottla.acl.groups.enable=true":              OpenACLs,
		"ottla.oauth.groups.claim=groups":           OpenACLs,

		secured + "PLAINTEXT":                                                  OpenController,
		secured + "SSL":                                                        OpenController,
		secured + "SSL ssl.client.auth=required":                               "",
		secured + "SASL_SSL":                                                   "",
		secured + "PLAINTEXT" + authorizer:                                     "",
		secured + "PLAINTEXT super.users=User:ANONYMOUS" + authorizer:          OpenController,
		secured + "PLAINTEXT allow.everyone.if.no.acl.found=true" + authorizer: OpenController,

		secured + "PLAINTEXT listeners=B://n1:1,CONTROLLER://localhost:2":          "",
		secured + "PLAINTEXT listeners=B://n1:1,P://n1:3,CONTROLLER://n1:2":        "",
		secured + "PLAINTEXT listeners=B://n1:1,P://127.0.0.1:3,CONTROLLER://n1:2": OpenController,
		secured + "PLAINTEXT listeners=CONTROLLER://n1:2 process.roles=controller": OpenController,

		"listeners=PLAINTEXT://n1:1,CONTROLLER://n1:2": "",
		broker + "2@c:2":         OpenController,
		broker + "2@localhost:2": "",
	} {
		err := loadWith(t, lines).CheckOpenings()
		if want == "" {
			if err != nil {
				t.Errorf("%s: %v", lines, err)
			}
			continue
		}
		statement := fmt.Sprint(OttlaSecurityOpen, "=", want)
		if err == nil || !strings.Contains(err.Error(), statement) {
			t.Errorf("%s: got %v, want an error that names %s", lines, err, statement)
		}
		if err := loadWith(t, lines+" "+statement).CheckOpenings(); err != nil {
			t.Errorf("%s, with %s: %v", lines, statement, err)
		}
	}
}

func TestDynamicValueLiftsNoDenialOfTheFile(t *testing.T) {
	const key = string(OttlaSSLDeniedCertificates)
	c, err := loadWith(t, key+"=0A:1B").Dynamic(map[string]string{key: "n4@2027-01-31T12:00:00Z"}, nil)
	if got := fmt.Sprint(c.DeniedCertificates()); err != nil || got != "[n4@2027-01-31T12:00:00Z a1b]" {
		t.Errorf("got %s, %v", got, err)
	}
	for _, invalid := range []string{"n4", "n4@yesterday", "@2027-01-31T12:00:00Z", "a,,b"} {
		if ValidateBroker(key, invalid, true) == nil {
			t.Errorf("%s is accepted", invalid)
		}
	}
}
