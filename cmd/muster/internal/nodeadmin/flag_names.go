package nodeadmin

// FlagNames returns the flags that set the fields of [server.Config], so that the errors of a node
// name the flag to correct. It is the value for [server.Config.FieldNames].
func FlagNames() map[string]string {
	return map[string]string{
		"ID":              "--node-id",
		"DataDir":         "--data-dir",
		"HTTPAddr":        "--http-addr",
		"PeerAddr":        "--peer-addr",
		"GossipAddr":      "--gossip-addr",
		"DNSAddr":         "--dns-addr",
		"DNSTTL":          "--dns-ttl",
		"AdvertiseHTTP":   "--advertise-http",
		"AdvertisePeer":   "--advertise-peer",
		"AdvertiseGossip": "--advertise-gossip",
		"TLSDir":          "--tls-dir",
		"Insecure":        "--insecure",
		"Public":          "--public",
		"ServiceCertTTL":  "--service-cert-ttl",
		"Join":            "--join",
		"BootstrapExpect": "--bootstrap-expect",
		"NonVoter":        "--nonvoter",
		"DeadAfter":       "--dead-after",
		"RaftMultiplier":  "--raft-multiplier",
	}
}
