package cloud

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/sys/awskeys"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/objstore/azure"
	"ottla.dev/ottla/internal/sys/objstore/gcs"
	"ottla.dev/ottla/internal/sys/objstore/s3"
)

// identityVariable is how a worker's operator lets connectors request tokens from the metadata service of Google or
// Azure. No connector property can do that.
const identityVariable = "OTTLA_MACHINE_IDENTITY"

const staysInCloud = "the worker's credentials are never sent to an endpoint outside their cloud"

// A Connector opens the stores of Iceberg tables for a connector. Credentials in the storage properties come first.
// Without them, it uses what the worker allows, and only for the cloud's own servers.
type Connector struct {
	// Getenv and ReadFile have only the variables and files that the worker allows.
	Getenv   func(name string) string
	ReadFile func(name string) ([]byte, error)
	AWS      awskeys.Source
}

// Open returns the store at loc. The properties have the names of Iceberg's Java library or of PyIceberg.
func (c Connector) Open(loc objstore.Location, properties map[string]string) (objstore.Store, error) {
	address, err := objstore.ParseLocation(loc)
	if err != nil {
		return nil, err
	}
	switch address.Kind {
	case objstore.GCS:
		cfg, err := c.gcsConfig(address, properties)
		if err != nil {
			return nil, err
		}
		return gcs.New(cfg)
	case objstore.Azure:
		cfg, err := c.azureConfig(address, properties)
		if err != nil {
			return nil, err
		}
		return openContainer(address, cfg)
	default:
		options := s3.Options{Getenv: c.Getenv, ReadFile: c.ReadFile, Credentials: c.AWS}
		return options.OpenWithProperties(loc, properties)
	}
}

func (c Connector) mayUseMachine() bool { return c.Getenv(identityVariable) == "true" }

// checkWorkerCredentials returns an error unless the worker offers credentials, in one of the variables or as the
// machine's identity, and the endpoint may receive them. own names the properties for the connector's own credentials.
func (c Connector) checkWorkerCredentials(address objstore.Address, endpoint, own string, variables ...string) error {
	loc := objstore.Location{URL: address.BucketURL(), Endpoint: endpoint}
	remedy := fmt.Sprintf("no credentials for %s: let the catalog vend them, or set the catalog property %s",
		loc.URL, own)
	if loc.ExposesToken() {
		return errors.New(remedy + "; " + staysInCloud)
	}
	return c.checkOffered(remedy, variables...)
}

// checkOffered returns an error that starts with remedy, unless the worker offers credentials.
func (c Connector) checkOffered(remedy string, variables ...string) error {
	if c.mayUseMachine() || slices.ContainsFunc(variables, func(name string) bool { return c.Getenv(name) != "" }) {
		return nil
	}
	return fmt.Errorf(
		"%s, or list the worker's variables, such as %s, in its ottla.connect.allowed.env; the machine's "+
			"identity is used only if the worker has the variable %s=true and lists it there too",
		remedy, variables[0], identityVariable)
}

func (c Connector) gcsConfig(address objstore.Address, properties map[string]string) (gcs.Config, error) {
	// Ignoring one of these would write files with another key, or as another identity, than the user has requested.
	for _, name := range []string{"gcs.encryption-key", "gcs.decryption-key", "gcs.impersonate.service-account"} {
		if properties[name] != "" {
			return gcs.Config{}, fmt.Errorf("the catalog property %s is not supported; remove it", name)
		}
	}
	cfg := gcs.Config{
		Bucket:      address.Bucket,
		Prefix:      address.Prefix,
		Endpoint:    properties["gcs.service.host"],
		KMSKeyName:  properties["gcs.kms-key-name"],
		UserProject: properties["gcs.user-project"],
		Getenv:      c.Getenv,
		ReadFile:    c.ReadFile,
		NoMetadata:  !c.mayUseMachine(),
	}
	switch {
	case properties["gcs.oauth2.token"] != "":
		cfg.Token = gcs.FixedToken(properties["gcs.oauth2.token"]) // the caller opens a new store for a new token
	case properties["gcs.credentials.json"] != "":
		cfg.Key = []byte(properties["gcs.credentials.json"])
	case strings.EqualFold(properties["gcs.no-auth"], "true"):
		cfg.Anonymous = true
	default:
		return cfg, c.checkWorkerCredentials(address, cfg.Endpoint, "gcs.credentials.json",
			"GOOGLE_APPLICATION_CREDENTIALS", "STORAGE_EMULATOR_HOST")
	}
	return cfg, nil
}

func (c Connector) azureConfig(address objstore.Address, properties map[string]string) (azure.Config, error) {
	cfg := azure.Config{
		Endpoint:        azureEndpoint(address, properties),
		EndpointSetting: "the catalog property adls.connection-string",
		ReadFile:        c.ReadFile,
	}
	sas := forAccount(address, properties, "adls.sas-token")
	connection := forAccount(address, properties, "adls.connection-string")
	if strings.HasPrefix(connection, "http") { // in Java, this property is a URL, which may end with a SAS
		endpoint, query, _ := strings.Cut(connection, "?")
		cfg.Endpoint = strings.Replace(endpoint, ".dfs."+address.Suffix, ".blob."+address.Suffix, 1)
		sas = cmp.Or(query, sas)
		connection = ""
	}
	key := cmp.Or(properties["adls.auth.shared-key.account.key"], properties["adls.account-key"])
	switch {
	case connection != "":
		cfg.ConnectionString = connection
	case sas != "":
		cfg.SAS = sas
	case key != "":
		cfg.SharedKey = key
	case properties["adls.token"] != "":
		cfg.Token = properties["adls.token"]
	case properties["adls.client-secret"] != "":
		own := map[string]string{
			"AZURE_TENANT_ID":      properties["adls.tenant-id"],
			"AZURE_CLIENT_ID":      properties["adls.client-id"],
			"AZURE_CLIENT_SECRET":  properties["adls.client-secret"],
			"AZURE_AUTHORITY_HOST": c.Getenv("AZURE_AUTHORITY_HOST"),
		}
		cfg.Getenv = func(name string) string { return own[name] }
		cfg.TrustEndpoint = true // the token is the connector's own
	default:
		err := c.checkWorkerCredentials(address, cfg.Endpoint, "adls.sas-token or adls.account-key",
			"AZURE_CLIENT_ID", "AZURE_STORAGE_CONNECTION_STRING", "AZURE_STORAGE_KEY", "AZURE_STORAGE_ACCOUNT_KEY",
			"AZURE_STORAGE_SAS_TOKEN")
		if err != nil {
			return azure.Config{}, err
		}
		cfg.Getenv = c.Getenv
		cfg.ManagedIdentity = c.mayUseMachine()
		cfg.TrustEndpoint = true
	}
	return cfg, nil
}

// forAccount returns a property whose name may end with the storage account or its host, as in
// adls.sas-token.lake.dfs.core.windows.net.
func forAccount(address objstore.Address, properties map[string]string, name string) string {
	long := name + "." + address.Account
	return cmp.Or(properties[long+".dfs."+address.Suffix], properties[long+".blob."+address.Suffix],
		properties[long], properties[name])
}

// azureEndpoint returns the endpoint that PyIceberg's properties name, or "".
func azureEndpoint(address objstore.Address, properties map[string]string) string {
	scheme := cmp.Or(properties["adls.blob-storage-scheme"], "https") + "://"
	switch authority := properties["adls.blob-storage-authority"]; {
	case strings.HasPrefix(authority, "."):
		return scheme + address.Account + authority
	case authority != "":
		return scheme + authority + "/" + address.Account
	case properties["adls.account-host"] != "":
		return scheme + properties["adls.account-host"]
	}
	return ""
}
