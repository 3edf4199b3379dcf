"""The tests on real brokers that run before every release: ``tests/run -e nightly -- -m quick``.

``tests/tools/nightly.py`` marks them. Together they take about 75 minutes on two cores, so a new
one should replace another. Each line is a test ID below ``tests/``.
"""

# One entry for each claim in the README's first list
CLAIMS = """
# The plan shows what will change, and a lost line is refused
lab/test_changes.py::TestEdits::test_plan_lists_every_edited_setting[version:4.1-controllers:1]
lab/test_changes.py::test_command_for_an_overridden_retention_keeps_every_record_if_it_is_run_at_once
lab/test_lost_lines.py::test_roll_is_refused_until_a_deleted_setting_is_restored
# Every stop and start is verified
lab/test_daily.py::TestZooKeeper::test_one_broker_at_a_time_is_restarted_and_no_write_is_refused
lab/test_daily.py::TestZooKeeper::test_failed_start_is_retried_until_the_broker_is_back
lab/test_empty_broker.py::test_swapped_log_directory_aborts_the_roll_and_recovery_restores_every_record[kraft]
# It survives your laptop
systemd/test_guard.py::test_guard_starts_the_broker_after_the_run_is_killed[hidepid]
lab/test_daily.py::TestZooKeeper::test_after_a_kill_the_next_run_names_the_broker_that_may_be_down
lab/test_daily.py::TestZooKeeper::test_ctrl_c_waits_for_the_broker_and_the_resume_command_restarts_the_rest
# Kafka and Java check the next start
lab/test_daily.py::TestKraft::test_no_broker_is_stopped_for_a_configuration_that_cannot_start[brokers:4-controllers:1-racks:2]
lab/test_configuration.py::test_broken_security_setting_stops_no_broker[JAAS-controllers:1]
lab/test_configuration.py::test_broken_security_setting_stops_no_broker[authorizer-controllers:1]
systemd/test_certificates.py::test_bad_key_store_stops_no_broker[another password]
systemd/test_unit_launch.py::test_before_stop_may_install_the_agent_and_open_the_properties_file
# A lockout stops at the first batch
lab/test_clients.py::test_lockout_of_one_group_stops_at_the_first_broker_and_the_roll_resumes[combined:True]
# Parallel restarts are proven safe
lab/test_daily.py::TestKraft::test_brokers_of_a_rack_are_restarted_together_and_no_write_is_refused[brokers:4-controllers:1-racks:2]
# There is no agent: a few ACLs, and a jump host
lab/test_daily.py::TestKraft::test_restart_works_with_sasl_over_tls_and_ssh_and_three_acls[brokers:4-controllers:1-racks:2]
lab/test_over_ssh.py::test_batched_kraft_roll_through_a_jump_host_survives_dropped_connections[brokers:4-controllers:1-racks:2]
# It takes over from kafka-utils
lab/test_daily.py::TestZooKeeper::test_tasks_run_around_the_stop
"""

# By the name of each `Kind`. A test follows the steps of its incident.
INCIDENTS = {
    "DATA_LOSS": """
lab/test_lost_lines.py::test_broker_is_left_stopped_if_an_upgrade_drops_its_retention[succeeds]
lab/test_discarded_settings.py::test_broker_that_discards_its_retention_is_stopped_and_the_steps_keep_every_record
systemd/test_late_disks.py::test_broker_that_boots_before_its_disk_is_stopped_and_the_steps_keep_every_record[late]
""",
    "DOWN": """
lab/test_outages.py::test_steps_bring_back_a_broker_whose_start_has_failed[controllers:1]
""",
    "NO_METADATA": """
lab/test_zookeeper_outages.py::test_roll_stops_at_the_first_broker_after_the_controller_has_resigned[3.9-]
""",
    "ISOLATED": """
lab/test_credentials.py::test_advice_ends_the_outage_after_a_password_was_changed_in_place[4.4]
lab/test_credentials.py::test_isolated_broker_is_named_without_watching_clients[True-4.4]
lab/test_credentials.py::test_isolation_outlasts_a_second_event_and_its_steps_end_it[new topics]
lab/test_credentials.py::test_isolation_outlasts_a_second_event_and_its_steps_end_it[stop]
""",
    "LOCKOUT": """
lab/test_clients.py::test_lockout_pages_and_prints_the_steps_of_its_report[combined:True]
lab/test_interventions.py::test_steps_end_a_lockout_whose_broker_a_person_has_touched[stop-combined:True-version:3.9]
lab/test_interventions.py::test_steps_end_a_lockout_whose_broker_a_person_has_touched[restart-combined:True-version:3.9]
""",
    "MOVED": """
lab/test_zookeeper_outages.py::test_upgrade_stops_at_the_first_broker_that_has_moved_to_another_address
""",
    "CERTIFICATE": """
lab/test_credentials.py::test_task_that_installs_such_a_certificate_stops_the_roll_at_the_first_controller
""",
    "UNPROTECTED": """
lab/test_lost_protections.py::test_authorizer_that_a_command_drops_holds_later_runs_and_the_steps_restore_it
""",
    "CRASH": """
systemd/test_crashes.py::test_crash_that_is_over_before_a_pause_ends_stops_the_roll
systemd/test_crashes.py::test_nightly_job_stays_stopped_until_the_recovery_steps_are_followed
""",
    "UNVERIFIED": """
lab/test_empty_broker.py::test_empty_broker_that_is_never_elected_is_reported_as_unverified
""",
    "OFFLINE": """
lab/test_outages.py::test_steps_lead_to_the_broker_of_an_offline_partition[controllers:1]
""",
}

OTHERS = """
# These must page nobody: a throttle, a slow replica and a canary stop
lab/test_slow_replicas.py::test_throttle_on_both_followers_is_named_and_no_broker_is_called_isolated
lab/test_slow_replicas.py::test_resume_command_does_not_restart_a_slow_broker_again
lab/test_throttle.py::test_leftover_throttle_is_reported_with_the_command_that_removes_it[controllers:1]
lab/test_zookeeper_outages.py::test_canary_stop_and_sound_roll_page_nobody
# The alert rules, a failed disk, an upgrade and a container
lab/test_prometheus.py::test_alerts_page_for_a_killed_run_and_an_incident_but_not_for_another_cluster[controllers:1]
systemd/test_everyday_causes.py::test_failed_disk_is_named_and_its_broker_is_restarted_after_the_repair
lab/test_versions.py::test_kafka_3_9_is_upgraded_to_4[combined:True-version:3.9]
lab/test_containers.py::test_containers_are_restarted_one_at_a_time_with_controlled_shutdowns
# The default job behind a slow name server
lab/test_networks.py::test_slow_name_server_changes_nothing_with_zookeeper_and_jmxproxy
# A VPN that reconnects, which also breaks every SSH connection
lab/test_vpn.py::test_roll_continues_after_the_vpn_has_reconnected_during_a_command
# Cells of the fault matrices
lab/test_matrix.py::test_fault_has_the_expected_outcome_with_zookeeper[second-signal-post-stop]
lab/test_matrix.py::test_fault_has_the_expected_outcome_with_zookeeper[metrics-stale-between]
lab/test_matrix.py::test_fault_has_the_expected_outcome_with_zookeeper[zookeeper-10s-start]
lab/test_matrix.py::test_fault_has_the_expected_outcome_with_zookeeper[jvm-exits-start]
lab/test_matrix.py::test_fault_has_the_expected_outcome_with_kraft[other-killed-pre-stop]
lab/test_matrix.py::test_fault_has_the_expected_outcome_with_kraft[quorum-10s-post-stop]
# Every test in this file exists
lab/test_nightly.py::test_release_check_names_existing_tests_and_every_kind_of_incident
"""

RELEASE_CHECK = {
    f"tests/{line}"
    for line in "".join([CLAIMS, *INCIDENTS.values(), OTHERS]).splitlines()
    if line and not line.startswith("#")
}
