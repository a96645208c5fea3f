job "shop" {
  group "shop" {
    network {
      port "http" {}
    }

    task "shop" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["3600"]
      }

      service {
        name = "shop"
        port = "http"
        tags = ["v2"]

        # Nomad runs the script itself, and reports the result to a TTL check.
        check {
          name     = "script"
          type     = "script"
          command  = "/bin/true"
          interval = "1s"
          timeout  = "5s"
        }
      }
    }
  }
}
