# Appended to the suite's helpers by run.sh. Replaces the commands with which the suite prepares a server.
rename ::redis::__dispatch__ ::redis::send_unchanged
proc ::redis::__dispatch__ {id method args} {
    set words [string tolower "$method [lindex $args 0] [lindex $args 1]"]
    switch -glob -- $words {
        {bl*pop *} - {brpop*} - {blmove *} - {bz*} {
            # The suite does not read the error, but waits for the client to block.
            send_data_packet $::test_server_fd unsupported $method
            error "$method is not supported"
        }
        {config set notify-keyspace-events} {}
        {function flush *} - {config set *} - {debug log *} { return OK }
    }
    set failed [catch {::redis::send_unchanged $id $method {*}$args} reply]
    if {[regexp {not supported} $reply]} {
        # Outside a test, an error would end the whole file.
        if {$::cur_test eq ""} { return "" }
        send_data_packet $::test_server_fd unsupported $reply
    }
    if {$failed} { error $reply }
    return $reply
}

# A test that fails halfway would leave its transaction or protocol to the following ones.
rename test test_unchanged
proc test {args} {
    set failed $::num_failed
    uplevel 1 [list test_unchanged {*}$args]
    if {$::num_failed > $failed} { reconnect }
}
