package database

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// paramRules classifies the parameters of a Java driver. Lists of names are separated by spaces.
type paramRules struct {
	applied string // they have the same effect as in Java
	// harmless parameters tune the Java driver, or matter only together with a rejected one. They
	// change neither the data nor the security of a connection.
	harmless string
	rejected []rejectedParams
}

// rejectedParams affect data or security, and are not supported.
type rejectedParams struct {
	names   string
	neutral string // the values that change nothing, in lower case; an empty value never does
	remedy  string
	reading bool // they affect only what is read, so a sink accepts them, and a source warns
}

// The spellings of a boolean parameter.
const (
	off = "false no 0"
	on  = "true yes 1"
)

func listed(list, word string) bool {
	return slices.ContainsFunc(strings.Fields(list), func(entry string) bool { return strings.EqualFold(entry, word) })
}

// checkParams rejects the parameters that are not supported, and warns about unknown ones.
func (t *Target) checkParams(rules paramRules) error {
	for _, name := range slices.Sorted(maps.Keys(t.params)) {
		value := t.params[name]
		i := slices.IndexFunc(rules.rejected, func(r rejectedParams) bool { return listed(r.names, name) })
		switch {
		case i >= 0 && value != "" && !listed(rules.rejected[i].neutral, value):
			err := fmt.Errorf("the driver parameter %s is not supported; %s", name, rules.rejected[i].remedy)
			if !rules.rejected[i].reading {
				return err
			}
			t.SourceWarnings = append(t.SourceWarnings, err.Error())
		case i < 0 && !listed("user password", name) && !listed(rules.applied, name) && !listed(rules.harmless, name):
			t.warn("unknown driver parameter %.60q is ignored", name)
		}
	}
	return nil
}

// checkValues rejects a parameter that is set to none of the allowed values. A mistyped value must
// not turn a check off.
func (t *Target) checkValues(names, allowed string) error {
	for name := range strings.FieldsSeq(names) {
		if value := t.param(name); value != "" && !listed(allowed, value) {
			return fmt.Errorf("invalid driver parameter %s: it must be one of: %s",
				name, strings.ReplaceAll(allowed, " ", ", "))
		}
	}
	return nil
}

func (t *Target) warn(format string, args ...any) {
	t.Warnings = append(t.Warnings, fmt.Sprintf(format, args...))
}

// param returns the first of the parameters that is not empty. The others are its aliases.
func (t *Target) param(names ...string) string {
	for _, name := range names {
		if value := t.params[strings.ToLower(name)]; value != "" {
			return value
		}
	}
	return ""
}

func (t *Target) isTrue(name string) bool  { return listed(on, t.param(name)) }
func (t *Target) isFalse(name string) bool { return listed(off, t.param(name)) }

// isFlagged is isTrue for a parameter that is also turned on by its name alone.
func (t *Target) isFlagged(name string) bool {
	value, set := t.params[strings.ToLower(name)]
	return set && value == "" || t.isTrue(name)
}

// postgresRules covers the parameters of pgJDBC.
func postgresRules() paramRules {
	return paramRules{
		applied: `ssl sslmode sslfactory sslfactoryarg sslrootcert sslcert sslkey sslpassword channelBinding requireAuth
			currentSchema ApplicationName options targetServerType socketTimeout connectTimeout loginTimeout
			readOnly readOnlyMode`,
		harmless: `adaptiveFetch adaptiveFetchMaximum adaptiveFetchMinimum allowEncodingChanges assumeMinServerVersion
			autosave binaryTransfer binaryTransferDisable binaryTransferEnable cancelSignalTimeout charSet
			classLoaderStrategy cleanupSavepoints connectExecutor connectExecutorArg convertBooleanToNumeric
			databaseMetadataCacheFields databaseMetadataCacheFieldsMiB defaultRowFetchSize disableColumnSanitiser
			escapeSyntaxCallMode flushCacheOnDdl groupStartupParameters gsslib gssResponseTimeout gssUseDefaultCreds
			hostRecheckSeconds jaasApplicationName jaasLogin kerberosServerName loadBalanceHosts loggerFile loggerLevel
			logServerErrorDetail logUnclosedConnections maxResultBuffer maxSendBufferSize pemKeyAlgorithm
			preferQueryMode preparedStatementCacheQueries preparedStatementCacheSizeMiB prepareThreshold
			protocolVersion queryTimeout quoteReturningIdentifiers receiveBufferSize reWriteBatchedInserts
			reWriteBatchedInsertsSize sendBufferSize socketFactoryArg sslNegotiation sslResponseTimeout
			sspiServiceClass stringtype tcpKeepAlive tcpNoDelay unknownLength useSpnego xmlFactoryFactory`,
		rejected: []rejectedParams{
			{
				names:  "sslhostnameverifier sslpasswordcallback socketFactory authenticationPluginClassName",
				remedy: "use a password, or the files in sslrootcert, sslcert and sslkey",
			},
			{names: "gssEncMode", neutral: "disable allow prefer", remedy: "use sslmode"},
			{names: "scramMaxIterations", neutral: "0", remedy: "remove it, and use sslmode=verify-full"},
			{
				names:  "service host port dbname PGHOST PGPORT PGDBNAME",
				remedy: "name the database as in jdbc:postgresql://HOST:PORT/DATABASE",
			},
			{names: "hideUnprivilegedObjects", neutral: off, remedy: "use table.include.list", reading: true},
			{names: "localSocketAddress replication", neutral: off, remedy: "remove it"},
		},
	}
}

// mysqlRules covers the parameters of MySQL Connector/J and of MariaDB Connector/J. One list serves
// both, because older versions of MariaDB's driver also take jdbc:mysql URLs.
func mysqlRules() paramRules {
	return paramRules{
		applied: `sslMode useSSL requireSSL verifyServerCertificate trustServerCertificate permitMysqlScheme
			disableSslHostnameVerification serverSslCert sslrootcert sslcert sslkey fallbackToSystemTrustStore
			tlsVersions enabledTLSProtocols enabledSslProtocolSuites tlsCiphersuites enabledSSLCipherSuites
			allowPublicKeyRetrieval serverRSAPublicKeyFile socketTimeout connectTimeout sessionVariables
			transactionIsolation connectionCollation zeroDateTimeBehavior serverTimezone connectionTimeZone timezone
			forceConnectionTimeZoneToSession createDatabaseIfNotExist failOverReadOnly tinyInt1isBit
			transformedBitIsBoolean yearIsDateType sslpassword trustStore trustStorePassword keyStore keyStorePassword
			keyPassword trustCertificateKeyStoreUrl trustCertificateKeyStorePassword clientCertificateKeyStoreUrl
			clientCertificateKeyStorePassword`,
		harmless: `allowMultiQueries alwaysSendSetIsolation autocommit autoReconnect autoReconnectForPools
			blobSendChunkSize cacheCallableStmts cacheDefaultTimeZone cachePrepStmts cacheResultSetMetadata
			cacheServerConfiguration characterEncoding characterSetResults
			clientCertificateKeyStoreType connectionAttributes continueBatchOnError databaseTerm
			defaultAuthenticationPlugin defaultFetchSize disablePipeline dumpQueriesOnException elideSetAutoCommits
			enableQueryTimeouts fallbackToSystemKeyStore initialTimeout interactiveClient jdbcCompliantTruncation
			keyStoreType logger logSlowQueries maintainTimeStats maxAllowedPacket
			maxQuerySizeToLog maxReconnects netTimeoutForStreamingResults nullCatalogMeansCurrent
			nullDatabaseMeansCurrent permitRedirect prepStmtCacheSize prepStmtCacheSqlLimit preserveInstants
			profileSQL retriesAllDown rewriteBatchedStatements socksProxyPort tcpKeepAlive tcpKeepCount tcpKeepIdle
			tcpKeepInterval tcpNoDelay tcpRcvBuf tcpSndBuf
			trustCertificateKeyStoreType trustStoreType useAffectedRows useBulkStmts
			useBulkStmtsForInserts useCatalogTerm useCompression useCursorFetch useInformationSchema
			useJDBCCompliantTimezoneShift useLegacyDatetimeCode useLocalSessionState useLocalTransactionState
			useMysqlMetadata useReadAheadInput useServerPrepStmts useUnicode
			ldapServerHostname ociConfigFile servicePrincipalName`,
		rejected: []rejectedParams{
			{
				names:   "allowLoadLocalInfile allowLoadLocalInfileInPath allowLocalInfile allowUrlInLocalInfile",
				neutral: off,
				remedy:  "the connector reads no files other than its certificates and keys",
			},
			{
				names:   "socksProxyHost localSocket pipe localSocketAddress dnsSrv",
				neutral: off,
				remedy:  "the connector connects directly, with TCP, to the hosts in the URL",
			},
			{
				names: `socketFactory tlsSocketType credentialType authenticationPlugins propertiesTransform
					queryInterceptors statementInterceptors connectionLifecycleInterceptors exceptionInterceptors
					fipsCompliantJsse keyManagerFactoryProvider trustManagerFactoryProvider keyStoreProvider
					sslContextProvider`,
				neutral: off,
				remedy:  "Java classes cannot be loaded",
			},
			{
				names:  `restrictedAuth disabledAuthenticationPlugins password1 password2 password3`,
				remedy: "use one password or a client certificate, and verify the server with sslMode=VERIFY_IDENTITY",
			},
			{
				names:   "passwordCharacterEncoding clobCharacterEncoding",
				neutral: "utf-8 utf8",
				remedy:  "the connection always uses UTF-8",
			},
			{names: "initSql", remedy: "use sessionVariables"},
			{names: "database dbname host port", remedy: "name the database as in jdbc:mysql://HOST:PORT/DATABASE"},
			{names: "galeraAllowedState", remedy: "set wsrep_sync_wait in sessionVariables"},
			{names: "maxRows", neutral: "-1 0", remedy: "put LIMIT in query.suffix", reading: true},
			{
				names:   "blobsAreStrings functionsNeverReturnBlobs padCharsWithSpace noDatetimeStringSync",
				neutral: off,
				remedy:  "convert the column in a view or in query",
				reading: true,
			},
			{names: "customCharsetMapping", remedy: "the connection always uses UTF-8"},
			{
				names:   "sendFractionalSeconds sendFractionalSecondsForTime",
				neutral: on,
				remedy:  "give the column the precision that you want",
			},
		},
	}
}

// sqliteRules covers the parameters of Xerial's driver.
func sqliteRules() paramRules {
	return paramRules{
		applied:  "journal_mode synchronous foreign_keys busy_timeout date_class mode",
		harmless: "cache cache_size",
		rejected: []rejectedParams{{
			names:   "vfs _pragma modeof temp_store_directory enable_load_extension date_precision date_string_format",
			neutral: off,
			remedy:  "remove it",
		}},
	}
}
