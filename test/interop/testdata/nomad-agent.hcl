# Settings in addition to those of nomad agent -dev.
disable_update_check = true
log_level            = "info"

consul {
  address = "127.0.0.1:7300"
}

client {
  cpu_total_compute = 1000 # Nomad can't read this on some virtual machines.
  options = {
    "driver.allowlist"     = "raw_exec"
    "fingerprint.denylist" = "env_aws,env_azure,env_digitalocean,env_gce"
  }
}
