package config

import (
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"testing"
)

type fakeFiles map[string]string

func (f fakeFiles) read(name string) ([]byte, error) {
	text, ok := f[name]
	if !ok {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
	}
	return []byte(text), nil
}

const unset = "(unset)"

func TestEnvironmentOfEachImage(t *testing.T) {
	const (
		apache  = "KAFKA_PROCESS_ROLES=broker KAFKA_CONTROLLER_LISTENER_NAMES=C "
		bitnami = "KAFKA_CFG_PROCESS_ROLES=broker "
	)
	files := fakeFiles{
		secretsDir + "k.jks": "", secretsDir + "creds": "hunter2\n", "/run/passwords": "a,b\n",
		bitnamiConfigDir + "/certs/kafka.keystore.jks": "", "/bitnami/kafka/config/certs/kafka.truststore.jks": "",
		"/mounted/server.properties": "node.id=4\n",
	}
	for _, c := range []struct {
		name, environ string
		want          map[string]string
		text          string // part of the error or of a warning
	}{
		{
			"escapes in names",
			apache + "KAFKA_LISTENER_NAME_SASL__SSL_SCRAM___SHA___256_X=1",
			map[string]string{"listener.name.sasl_ssl.scram-sha-256.x": "1"},
			"",
		},
		{
			"escapes in values",
			apache + `KAFKA_A=x\\y\nz` + " KAFKA_B=x\\\n\ty\nz\n",
			map[string]string{"a": "x\\y\nz", "b": "xy\nz"},
			"",
		},
		{
			"not properties",
			apache +
				"KAFKA_PORT=tcp://10.0.0.1:9092 KAFKA_UI_SERVICE_PORT_HTTP=80 KAFKA_PORT_9092_TCP_ADDR=x KAFKA_HEAP_OPTS=x KAFKA_JMX_PORT=1",
			map[string]string{
				"port": unset, "ui.service.port.http": unset, "port.9092.tcp.addr": unset, "heap.opts": unset,
				"jmx.port": unset,
			},
			"",
		},
		{
			"listeners from advertised",
			apache + "KAFKA_ADVERTISED_LISTENERS=A://a:1,B://[::1]:2",
			map[string]string{"listeners": "A://0.0.0.0:1,B://0.0.0.0:2"},
			"",
		},
		{
			"secret files",
			apache +
				"KAFKA_ADVERTISED_LISTENERS=SSL://a:1 KAFKA_SSL_KEYSTORE_FILENAME=k.jks " +
				"KAFKA_SSL_KEY_CREDENTIALS=creds KAFKA_SSL_KEY_PASSWORD=old",
			map[string]string{
				"ssl.keystore.location": secretsDir + "k.jks",
				"ssl.key.password":      "hunter2",
				"ssl.key.credentials":   unset,
			},
			"",
		},
		{
			"a missing secret",
			apache + "KAFKA_ADVERTISED_LISTENERS=SSL://a:1 KAFKA_SSL_KEY_CREDENTIALS=none",
			nil,
			"KAFKA_SSL_KEY_CREDENTIALS: open /etc/kafka/secrets/none",
		},
		{
			"a stray Bitnami variable",
			apache + "KAFKA_CFG_NUM_PARTITIONS=2 KAFKA_SUPER_USERS=User:a",
			map[string]string{"num.partitions": unset, "super.users": "User:a"},
			"ignoring KAFKA_CFG_NUM_PARTITIONS",
		},
		{
			"ZooKeeper mode",
			"KAFKA_BROKER_ID=2 KAFKA_ZOOKEEPER_CONNECT=zk:2181",
			nil,
			"zookeeper.connect is set and process.roles is not",
		},
		{
			"Bitnami's names",
			bitnami + "KAFKA_CFG_LISTENER_NAME_SASL_SSL_X=1 KAFKA_CFG_NUM_PARTITIONS=2 KAFKA_NUM_PARTITIONS=3 KAFKA_MIN_INSYNC_REPLICAS=2",
			map[string]string{
				"listener.name.sasl_ssl.x":         "1",
				"num.partitions":                   "3",
				"min.insync.replicas":              unset,
				"offsets.topic.replication.factor": unset,
			},
			"ignoring KAFKA_MIN_INSYNC_REPLICAS",
		},
		{
			"Bitnami's TLS", bitnami + "KAFKA_CFG_LISTENERS=SSL://:1 KAFKA_CERTIFICATE_PASSWORD=p",
			map[string]string{
				"ssl.client.auth":         "required",
				"ssl.keystore.password":   "p",
				"ssl.truststore.location": "/bitnami/kafka/config/certs/kafka.truststore.jks",
			},
			"",
		},
		{
			"Bitnami's users",
			bitnami + "KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://:1 KAFKA_CLIENT_USERS=ann;bob KAFKA_CLIENT_PASSWORDS_FILE=/run/passwords",
			map[string]string{
				"listener.name.sasl_plaintext.plain.sasl.jaas.config": loginClasses[Plain] +
					` required user_ann="a" user_bob="b";`,
			},
			"",
		},
		{
			"Bitnami's default password",
			bitnami + "KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://:1",
			nil,
			"KAFKA_CLIENT_PASSWORDS is not set, and the default password",
		},
		{
			"Bitnami's default password of the controllers",
			bitnami + "KAFKA_CFG_CONTROLLER_LISTENER_NAMES=SASL_PLAINTEXT KAFKA_CLIENT_PASSWORDS=x " +
				"KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL=PLAIN",
			nil,
			"KAFKA_CONTROLLER_PASSWORD is not set, and the default password",
		},
		{
			"Bitnami's password, stated",
			bitnami + "KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://:1 KAFKA_CLIENT_PASSWORDS=bitnami",
			nil,
			"",
		},
		{
			"a missing password file",
			bitnami + "KAFKA_CLIENT_PASSWORDS_FILE=/none",
			nil,
			"KAFKA_CLIENT_PASSWORDS_FILE: open /none",
		},
		{
			"too few passwords",
			bitnami + "KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://:1 KAFKA_CLIENT_USERS=a,b KAFKA_CLIENT_PASSWORDS=x",
			nil,
			"has 2 users, but",
		},
		{
			"Bitnami's mounted file",
			bitnami + "KAFKA_MOUNTED_CONF_DIR=/mounted KAFKA_CFG_NODE_ID=1",
			map[string]string{"node.id": "4"},
			"because /mounted/server.properties is mounted",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			env, err := ReadEnvironment(strings.Split(c.environ, " "), nil, files.read)
			text := strings.Join(env.Warnings, "\n")
			if err != nil {
				text = err.Error()
			}
			if !strings.Contains(text, c.text) || c.text == "" && text != "" {
				t.Errorf("got %q, want %q", text, c.text)
			}
			for key, want := range c.want {
				if got, ok := env.Properties[key]; ok == (want == unset) || ok && got != want {
					t.Errorf("%s=%q (set: %t), want %q", key, got, ok, want)
				}
			}
		})
	}
}

func TestBitnamiControllersStoreTheUsersOfSeparateBrokers(t *testing.T) {
	env, err := ReadEnvironment(
		strings.Fields(`KAFKA_CFG_PROCESS_ROLES=controller KAFKA_CFG_CONTROLLER_LISTENER_NAMES=C KAFKA_CFG_LISTENERS=C://:1
		KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=C:PLAINTEXT,B:SASL_PLAINTEXT KAFKA_CFG_SASL_ENABLED_MECHANISMS=SCRAM-SHA-512
		KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL=SCRAM-SHA-512 KAFKA_CLIENT_USERS=ann KAFKA_CLIENT_PASSWORDS=a
		KAFKA_INTER_BROKER_USER=node KAFKA_INTER_BROKER_PASSWORD=n KAFKA_KRAFT_CLUSTER_ID=id`),
		nil,
		fakeFiles{}.read,
	)
	want := []ScramUser{{ScramSHA512, "ann", "a"}, {ScramSHA512, "node", "n"}}
	if err != nil || !slices.Equal(env.Users, want) || env.ClusterID != "id" {
		t.Errorf("users %v of cluster %q, %v", env.Users, env.ClusterID, err)
	}
}

func jvmWith(file string) JVM {
	return ReadJVM(Sources{
		Env: func(string) (string, bool) {
			return "-Xmx1g -Dsecret=hunter2 -D" + JAASFileProperty + "=/jaas.conf", true
		},
		ReadFile: fakeFiles{"/jaas.conf": file}.read,
	})
}

func TestJAASFile(t *testing.T) {
	plain := loginClasses[Plain]
	scram := loginClasses[ScramSHA512]
	props := secured(
		"SASL_PLAINTEXT",
		"sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-512,OAUTHBEARER",
		"sasl.mechanism.inter.broker.protocol", "PLAIN",
	)
	s, _, err := jvmWith(`// a comment
		KafkaServer{` + plain + ` required user_other="x";};
		clients.KafkaServer {
			` + scram + ` required username="node" password="${secret}"; /* } */
			` + plain + ` required "user_a@b"="first";
			` + plain + ` required "user_a@b"="second" user_c=c;
		};
		Client {};`).Load(props)
	if err != nil {
		t.Fatal(err)
	}
	if s, _, err = s.With(map[string]string{"num.partitions": "2"}); err != nil {
		t.Fatal(err)
	}
	m := s.Login("CLIENTS", Plain)
	if users := m.Users(); len(users) != 2 || users["a@b"] != "first" || m.Options["password"] != "hunter2" {
		t.Errorf("the listener's own section gives %v", m.Options)
	}
	if users := s.Login("OTHER", Plain).Users(); len(users) != 1 || users["other"] != "x" {
		t.Errorf("KafkaServer gives %v", users)
	}
	if got := s.Mechanisms("CLIENTS"); !slices.Equal(got, []string{Plain, ScramSHA512}) {
		t.Errorf("without signing keys the listener offers %v", got)
	}
	for file, want := range map[string]string{
		"KafkaClient {};": "has no section KafkaServer or clients.KafkaServer",
		"KafkaServer { com.example.Ldap required; };":        "only com.example.Ldap; other Java login modules cannot be loaded",
		"KafkaServer {\n" + plain + ` required a="hunter2"}`: "line 2: invalid JAAS configuration",
		"KafkaServer {": "line 1",
	} {
		if _, _, err := jvmWith(file).Load(props); err == nil || !strings.Contains(err.Error(), want) ||
			strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: got %v, want %q", file, err, want)
		}
		if _, _, err := jvmWith(file).Load(Default()); err != nil {
			t.Errorf("%s stops a node that does not need it: %v", file, err)
		}
	}
}

func TestAFileDoesNotDropVariablesThatRestrictAccess(t *testing.T) {
	const (
		whole    = "process.roles"
		fragment = "num.partitions"
	)
	for _, c := range []struct{ inFile, environ, key, want, warning string }{
		{whole, "KAFKA_AUTHORIZER_CLASS_NAME=x", "authorizer.class.name", "x", ""},
		{whole, "KAFKA_LISTENER_NAME_A_SSL_CLIENT_AUTH=required", "listener.name.a.ssl.client.auth", "required", ""},
		{whole, "KAFKA_TLS_CLIENT_AUTH=required", "ssl.client.auth", "required", ""},
		{whole, "KAFKA_TLS_A_B_CLIENT_AUTH=required", "listener.name.a_b.ssl.client.auth", "required", ""},
		{
			whole, "KAFKA_CLIENT_USERS=ann", "node.id", "1",
			"ignoring KAFKA_CLIENT_USERS, because a properties file defines the node",
		},
		{
			fragment,
			"KAFKA_CFG_PROCESS_ROLES=broker KAFKA_CFG_LISTENERS=SSL://:1 KAFKA_CFG_SSL_KEYSTORE_LOCATION=k",
			"ssl.client.auth",
			"required",
			"",
		},
	} {
		env, err := ReadEnvironment(strings.Fields("KAFKA_CFG_NODE_ID=1 "+c.environ), map[string]string{c.inFile: "1"},
			fakeFiles{}.read)
		if err != nil || env.Properties[c.key] != c.want || strings.Join(env.Warnings, "") != c.warning {
			t.Errorf("%s: %s=%q, warnings %q, %v", c.environ, c.key, env.Properties[c.key], env.Warnings, err)
		}
	}
}

func TestWarningsHideTheValuesOfUnknownSecurityProperties(t *testing.T) {
	props := Default()
	props["sasl.pwd"] = "hunter2"
	props["ssl.pin"] = "hunter2"
	_, warnings, err := Load(props)
	if text := fmt.Sprint(warnings); err != nil || !strings.Contains(text, "sasl.pwd") ||
		strings.Contains(text, "hunter2") {
		t.Errorf("%s, %v", text, err)
	}
}
