package io.farshore.hadoop;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.runner.Description;
import org.junit.runner.JUnitCore;
import org.junit.runner.Result;
import org.junit.runner.notification.Failure;
import org.junit.runner.notification.RunListener;

/** Runs classes of tests, and prints each test that did not run to its end. JUnit's own runner counts those as passed. */
public final class Runner {
  private Runner() {
  }

  public static void main(String[] names) throws Exception {
    List<Class<?>> classes = new ArrayList<>();
    for (String name : names) {
      classes.add(Class.forName(Runner.class.getPackage().getName() + '.' + name));
    }
    AtomicInteger skipped = new AtomicInteger();
    JUnitCore junit = new JUnitCore();
    junit.addListener(new RunListener() {
      @Override
      public void testAssumptionFailure(Failure failure) {
        skipped.incrementAndGet();
        testIgnored(failure.getDescription());
        System.err.println(failure);
      }

      @Override
      public void testIgnored(Description test) {
        System.out.println("skipped " + test.getClassName().replaceAll(".*[.$]", "") + '.' + test.getMethodName());
      }

      @Override
      public void testFailure(Failure failure) {
        System.out.println("FAILED " + failure.getTestHeader() + '\n' + failure.getTrimmedTrace());
      }
    });
    Result result = junit.run(classes.toArray(new Class<?>[0]));
    System.out.println("passed " + (result.getRunCount() - result.getFailureCount() - skipped.get()));
    System.exit(result.wasSuccessful() && result.getRunCount() > 0 ? 0 : 1);
  }
}
